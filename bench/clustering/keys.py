"""The keys that loads use, and the commands that create them. The prefix of a key determines its type."""

import hashlib
import itertools
import random
import re
from collections.abc import Iterator, Sequence

from clustering import client
from clustering.systems import RowError, System

VALUE = "x" * 100
SCRIPT = "local count = redis.call('GET', KEYS[1]) + 1; redis.call('SET', KEYS[1], count); return count"
TWO_KEY_SCRIPT = "redis.call('INCR', KEYS[1]); return redis.call('INCR', KEYS[2])"
GET, SET, INCR = "GET string:{0}", f"SET string:{{0}} {VALUE}", "INCR counter:{0}"
EVALSHA = f"EVALSHA {hashlib.sha1(SCRIPT.encode()).hexdigest()} 1 counter:{{0}}"
TWO_KEY_EVALSHA = f"EVALSHA {hashlib.sha1(TWO_KEY_SCRIPT.encode()).hexdigest()} 2 counter:{{0}} counter:{{1}}"
# For each prefix, the command that creates a key.
CREATE = {
    "string": SET,
    "expiring": f"SET expiring:{{0}} {VALUE}",
    "deleted": f"SET deleted:{{0}} {VALUE}",
    "counter": "SET counter:{0} 1",
    "hash": f"HSET hash:{{0}} field {VALUE}",
    "list": f"RPUSH list:{{0}} {VALUE}",
    "set": "SADD set:{0} member",
    "sorted": "ZADD sorted:{0} 1 member",
}
FILL_PIPELINE = 16
FILL_SECONDS_MAX = 120
# The length of the random sequence of keys, as a multiple of their number. The sequence then repeats.
DRAWS_PER_KEY = 4
BULK_CONNECTIONS, BULK_PIPELINE, BULK_SECONDS_MAX = 30, 32, 300


def fill(system: System, count: int, value_bytes: int) -> None:
    """Writes `count` strings, a multiple of BULK_PIPELINE."""
    pipeline = client.Pipeline(client.repeated([f"SET string:{{0}} {'x' * value_bytes}"], BULK_PIPELINE))
    numbers = (b"%0*d" % (client.NUMBER_BYTES, number) for number in range(count))
    sample = client.run(system, system.clients(BULK_CONNECTIONS, is_spread=True), pipeline, numbers, BULK_SECONDS_MAX)
    if sample.count * BULK_PIPELINE != count:
        raise RowError(f"creating the keys took more than {BULK_SECONDS_MAX} s")


class Keys:
    """The keys of one system. `count` is their number for each prefix, and a multiple of FILL_PIPELINE."""

    def __init__(self, system: System, count: int) -> None:
        self.system = system
        self.numbers = [b"%0*d" % (client.NUMBER_BYTES, number) for number in range(count)]
        self.random = itertools.cycle(random.Random(0).choices(self.numbers, k=DRAWS_PER_KEY * count))
        self.unused = (b"%0*d" % (client.NUMBER_BYTES, number) for number in itertools.count())
        self.created: set[str] = set()
        for route, script in itertools.product(system.routes, (SCRIPT, TWO_KEY_SCRIPT)):
            route.call("SCRIPT", "LOAD", script)

    def prepare(self, commands: Sequence[str]) -> Iterator[bytes]:
        """Creates the keys that the commands need, and returns the numbers for their placeholders.

        Keys with the prefix `new` never exist. Keys with the prefix `deleted` exist, and are used once.
        """
        prefixes = set(re.findall(r"(\w+):\{", " ".join(commands)))
        if prefixes == {"new"}:
            return itertools.islice(self.unused, len(self.numbers))
        for prefix in sorted(prefixes - self.created):
            self.create(prefix)
        if prefixes == {"deleted"}:
            self.created.remove("deleted")
            return iter(random.sample(self.numbers, len(self.numbers)))
        return self.random

    def create(self, prefix: str) -> None:
        pipeline = client.Pipeline(client.repeated([CREATE[prefix]], FILL_PIPELINE))
        routes = self.system.clients(6, is_spread=True)
        sample = client.run(self.system, routes, pipeline, iter(self.numbers), FILL_SECONDS_MAX)
        if sample.count * FILL_PIPELINE != len(self.numbers):
            raise RowError(f"creating the keys took more than {FILL_SECONDS_MAX} s")
        self.created.add(prefix)
