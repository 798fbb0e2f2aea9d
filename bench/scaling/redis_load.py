"""A closed loop of Redis commands, in which each connection cycles through prepared pipelines for its server's keys."""

import binascii
import contextlib
import dataclasses
import itertools
import random
import time
from collections.abc import Callable, Iterator, Sequence

import servers
import wire
from clustering import client
from clustering.keys import VALUE

KEYS = 100_000
HASH_SLOTS = 16384
# Per server.
OUTSTANDING = 32
PIPELINE = 16
FILL_SECONDS_MAX = 600
NUMBERS = [b"%0*d" % (client.NUMBER_BYTES, number) for number in range(KEYS)]
# The server for each of NUMBERS, which is the hash tag of its keys.
Routes = list[servers.Address]


@dataclasses.dataclass(frozen=True)
class Shape:
    """What a connection sends at once, and the number of requests in it."""

    commands: Sequence[str]
    requests: int = PIPELINE


GET, SET = "GET string:{{0}}", f"SET string:{{{{0}}}} {VALUE}"
SHAPES = {
    "SET": Shape(client.repeated([SET], PIPELINE)),
    "GET": Shape(client.repeated([GET], PIPELINE)),
    "INCR": Shape(client.repeated(["INCR counter:{{0}}"], PIPELINE)),
    # A node executes the transactions of one connection in turn, so each outstanding one has its own.
    "transaction": Shape(["MULTI", "INCR first:{{0}}", "INCR second:{{0}}", "EXEC"], 1),
    "MGET": Shape(client.repeated(["MGET" + "".join(client.shifted(" string:{{0}}", it) for it in range(10))], PIPELINE)),
    "90 % GET": Shape([client.shifted(SET if it % 10 == 5 else GET, it) for it in range(30)], 30),
}


def evenly(addresses: Sequence[servers.Address]) -> Routes:
    """Routes that ignore the owners."""
    return [addresses[number % len(addresses)] for number in range(KEYS)]


def primaries(address: servers.Address) -> list[servers.Address]:
    """The primary of each hash slot, as a server names it."""
    with contextlib.closing(wire.Connection(address)) as connection:
        ranges = [it.items for it in connection.call(b"CLUSTER", b"SLOTS").items]
    of_slot = {slot: (primary.items[0].data.decode(), int(primary.items[1].data))
               for first, last, primary, *_ in ranges for slot in range(int(first.data), int(last.data) + 1)}
    return [of_slot[slot] for slot in range(HASH_SLOTS)]


def to_primaries(clusters: Sequence[servers.Address]) -> Routes:
    """The routes of a cluster client. Several clusters get equal shares of the keys."""
    tables = [primaries(address) for address in clusters]
    return [tables[index % len(tables)][binascii.crc_hqx(number, 0) % HASH_SLOTS] for index, number in enumerate(NUMBERS)]


@contextlib.contextmanager
def connected(routes: Routes, name: str, outstanding: int = OUTSTANDING) -> Iterator[Callable[[float], int]]:
    """Yields a function that runs a shape for some seconds, and returns the number of requests."""
    shape, by_server = SHAPES[name], dict[servers.Address, list[bytes]]()
    pipeline, count = client.Pipeline(shape.commands), max(1, outstanding // shape.requests)
    for number, server in random.Random(name).sample(list(zip(NUMBERS, routes, strict=True)), KEYS):
        by_server.setdefault(server, []).append(number)
    with contextlib.ExitStack() as stack:
        requests = {stack.enter_context(contextlib.closing(wire.Connection(server))):
                    itertools.cycle(list(pipeline.requests(iter(numbers[first::count]))))
                    for server, numbers in by_server.items() for first in range(count)}
        yield lambda seconds: client.exchange(requests, pipeline, time.monotonic() + seconds) * shape.requests


def fill(routes: Routes) -> None:
    """Writes all keys that the shapes read."""
    pipeline = client.Pipeline(SHAPES["SET"].commands)
    with contextlib.ExitStack() as stack:
        requests = {}
        for server in set(routes):
            numbers = [number for number, route in zip(NUMBERS, routes, strict=True) if route == server]
            connection = stack.enter_context(contextlib.closing(wire.Connection(server)))
            # The repeated numbers complete the last pipeline.
            requests[connection] = pipeline.requests(iter(numbers + numbers[:PIPELINE - 1]))
        client.exchange(requests, pipeline, time.monotonic() + FILL_SECONDS_MAX)
