#!/usr/bin/env python3
"""Differential test with several connections: messages, blocked clients and invalidations, in RESP2 and RESP3.

    pushes.py [--binary PATH] [--nodes 3] [--only PATTERN] [--itself]

Runs each scenario in tests/redis/scenarios on Redis 7.4, and records what arrives on each connection after each line.
Then it runs the scenario on shard-cache, and waits for the same replies and pushes. A cluster may send additional
invalidations. Exits with code 77 if Redis is not available. The last line is "N passed, M failed".

The lines have the format of the cases of oracle.py. {2} stands for the client id of connection 2. The prefixes are:
  @2          use connection 2. In a cluster, connections 1, 2 and 3 go to different nodes, and 4 to the node of 1
  blocks      a command that blocks: continue when INFO counts one more blocked client
  eventually  repeat the command until the reply is that of Redis
  skewed      like `eventually`, but only in a cluster, where the reply depends on the clocks of several nodes
  unordered   ignore the order of the elements in everything that arrives; follows `eventually`
  await       without a command: wait until something arrives on the connection
  close       without a command: close the connection, and wait until CLIENT LIST omits it
"""

import contextlib
import dataclasses
import functools
import pathlib
import re
import select
import sys
import time
from collections.abc import Callable, Iterator, Sequence

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import oracle  # noqa: E402
import servers  # noqa: E402
import wire  # noqa: E402
from judge import Judge  # noqa: E402
from launcher import until  # noqa: E402
from tally import run_checks  # noqa: E402
from wire import Connection, Reply  # noqa: E402

SCENARIOS = pathlib.Path(__file__).resolve().parent / "scenarios"
CONNECTIONS = (1, 2, 3, 4)
WAIT_SECONDS = 30
PREFIXES = ("blocks", "eventually", "skewed", "unordered", "await", "close")
MESSAGES = (b"message", b"pmessage", b"smessage")
# The commands with which the scenarios fill a local cache.
READS = (b"GET", b"MGET", b"HGET", b"EXISTS", b"LRANGE", b"SMEMBERS", b"ZSCORE", b"TTL", b"EVAL_RO")
# The format of an invalidation, and one of its keys. None stands for all keys.
Invalidation = tuple[str, bytes | None]
# What arrives after one line, by connection.
Arrivals = dict[int, list[Reply]]


@dataclasses.dataclass
class Line:
    """A parsed line of a scenario."""

    text: str
    connection: int
    prefixes: set[str]
    command: str

    @staticmethod
    def parse(text: str) -> "Line":
        words = text.split(" ")
        connection = int(words.pop(0)[1:]) if text.startswith("@") else 1
        prefixes = set()
        while words and words[0] in PREFIXES:
            prefixes.add(words.pop(0))
        return Line(text, connection, prefixes, " ".join(words))


def invalidations(frame: Reply) -> set[Invalidation]:
    """The invalidations in a push, or in a message of the channel for redirected invalidations."""
    head = [item.data for item in frame.items[:-1]]
    if head not in ([b"invalidate"], [b"message", b"__redis__:invalidate"]):
        return set()
    keys = frame.items[-1]
    form = str(Reply(frame.kind, frame.items[:-1]))
    return {(form, None)} if keys.value is None else {(form, key.data) for key in keys.items}


def is_message(frame: Reply) -> bool:
    return bool(frame.items) and frame.items[0].data in MESSAGES


def leaves(frames: Sequence[Reply]) -> list[str]:
    """The types and values of all elements, sorted."""
    return sorted(leaf for frame in frames
                  for leaf in ([frame.kind.decode(), *leaves(frame.items)] if frame.items else [str(frame)]))


def blocked(control: Connection) -> int:
    found = re.search(rb"blocked_clients:(\d+)", control.call(b"INFO", b"clients").data)
    assert found, "INFO has no blocked_clients"
    return int(found[1])


def is_idle(control: Connection) -> bool:
    """Whether a server has neither subscribers nor blocked clients."""
    replies = [control.call(b"PUBSUB", question) for question in (b"CHANNELS", b"SHARDCHANNELS", b"NUMPAT")]
    assert all(reply.kind != b"-" for reply in replies), f"PUBSUB fails: {', '.join(map(str, replies))}"
    return not any(reply.items or reply.number for reply in replies) and blocked(control) == 0


class Run:
    """The connections of one run of a scenario."""

    def __init__(self, stack: contextlib.ExitStack, nodes: Sequence[servers.Address], protocol: int) -> None:
        def connect(number: int) -> Connection:
            return stack.enter_context(contextlib.closing(Connection(nodes[(number - 1) % len(nodes)], WAIT_SECONDS)))

        # For each connection of the scenario, another one to the same node.
        self.controls = {number: connect(number) for number in CONNECTIONS}
        for control in self.controls.values():
            until("no subscriber or blocked client remains", functools.partial(is_idle, control), WAIT_SECONDS)
        assert self.controls[1].call(b"FLUSHALL").data == b"OK", "FLUSHALL failed"
        self.open = {number: connect(number) for number in CONNECTIONS}
        self.ids = {number: connection.call(b"HELLO", b"%d" % protocol).items[7].data
                    for number, connection in self.open.items()}

    def send(self, line: Line) -> list[bytes]:
        """Executes a line without reading a reply. Returns its command."""
        words = wire.words(re.sub(r"\{(\d)\}", lambda found: self.ids[int(found[1])].decode(), line.command))
        control = self.controls[line.connection]
        before = blocked(control) if "blocks" in line.prefixes else None
        if "close" in line.prefixes:
            self.open.pop(line.connection).close()
            entry = b"id=%s " % self.ids[line.connection]
            until("CLIENT LIST omits the closed connection",
                  lambda: not re.search(rb"\b" + entry, control.call(b"CLIENT", b"LIST").data), WAIT_SECONDS, pause=0.005)
        elif words:
            self.open[line.connection].send(wire.command(words))
        if before is not None:
            until("INFO counts the client as blocked", lambda: blocked(control) > before, WAIT_SECONDS, pause=0.005)
        return words

    def read(self, number: int, line: Line) -> Reply:
        frame = self.open[number].reply()
        has_ids = line.command.startswith("CLIENT") or b"tracking-redir-broken" in wire.encoded(frame)
        return self.without_ids(frame) if has_ids else frame

    def without_ids(self, frame: Reply) -> Reply:
        if frame.items:
            return Reply(frame.kind, tuple(map(self.without_ids, frame.items)))
        names = {Reply(b":", own): Reply(b"+", b"{%d}" % number) for number, own in self.ids.items()}
        return names.get(frame, frame)

    def is_readable(self, number: int) -> bool:
        connection = self.open[number]
        return bool(connection.buffer or select.select([connection.socket], [], [], 0)[0])

    def record(self, line: Line) -> Arrivals:
        """Executes a line on Redis, and returns what arrives."""
        self.send(line)
        if not line.prefixes & {"blocks", "close"}:
            until(f"{line.text}: Redis replies", lambda: self.is_readable(line.connection), WAIT_SECONDS, pause=0.005)
        # Redis has one thread. After these round trips, it has sent everything that the line causes.
        for _ in range(3):
            self.controls[1].call(b"PING")
        arrivals: Arrivals = {number: [] for number in self.open}
        for number, frames in arrivals.items():
            while self.is_readable(number):
                frames.append(self.read(number, line))
        return arrivals


class Replay:
    """Compares a run on shard-cache with the recording from Redis."""

    def __init__(self, run: Run, nodes: int) -> None:
        self.run = run
        self.judge = Judge(nodes)
        # The invalidations that have arrived since the last read of their key, and match no expected one yet.
        self.unmatched: dict[int, set[Invalidation]] = {number: set() for number in CONNECTIONS}
        # The invalidations of the whole run, each with its connection.
        self.expected: set[tuple[int, Invalidation]] = set()
        self.received: set[tuple[int, Invalidation]] = set()

    def step(self, line: Line, arrivals: Arrivals) -> None:
        deadline = time.monotonic() + WAIT_SECONDS
        may_repeat = "eventually" in line.prefixes or ("skewed" in line.prefixes and self.judge.in_cluster)
        while True:
            words = self.run.send(line)
            if words and words[0] in READS:
                for unmatched in self.unmatched.values():
                    unmatched -= {each for each in unmatched if each[1] in (None, *words)}
            differences = [f"connection {number}: {difference}" for number, frames in arrivals.items()
                           if (difference := self.differs(line, words, number, frames))]
            if not differences:
                return
            assert may_repeat and time.monotonic() < deadline, "; ".join(differences)
            time.sleep(0.005)

    def differs(self, line: Line, words: list[bytes], number: int, frames: list[Reply]) -> str | None:
        """Reads from a connection until as much has arrived as from Redis. Returns the difference."""
        theirs = [frame for frame in frames if not invalidations(frame)]
        wanted = {each for frame in frames for each in invalidations(frame)}
        self.expected |= {(number, each) for each in wanted}
        ours: list[Reply] = []
        unmatched = self.unmatched[number]
        # An invalidation of all keys replaces that of a single key.
        while len(ours) < len(theirs) or any({each, (each[0], None)}.isdisjoint(unmatched) for each in wanted):
            try:
                frame = self.run.read(number, line)
            except (TimeoutError, wire.ClosedError) as error:
                return f"redis {listed(frames)}, ours {listed(ours)} and then {type(error).__name__}"
            if found := invalidations(frame):
                unmatched |= found
                self.received |= {(number, each) for each in found}
            else:
                ours.append(frame)
        unmatched -= wanted
        if "unordered" in line.prefixes:
            is_same = leaves(theirs) == leaves(ours)
        else:
            # A client that publishes to itself can get the message before or after the reply.
            pairs = zip(sorted(theirs, key=is_message), sorted(ours, key=is_message), strict=False)
            is_same = len(theirs) == len(ours) and not any(self.judge.differs(words, *pair) for pair in pairs)
        return None if is_same else f"redis {listed(theirs)}, ours {listed(ours)}"


def listed(frames: Sequence[Reply]) -> str:
    return " ".join(map(str, frames)) or "nothing"


def compare(case: oracle.Case, protocol: int, redis: servers.Address, nodes: Sequence[servers.Address]) -> None:
    lines = [Line.parse(text) for text in case.lines]
    # A final PING on each connection reveals unexpected replies and pushes.
    closed = {line.connection for line in lines if "close" in line.prefixes}
    lines += [Line.parse(f"@{number} PING end") for number in CONNECTIONS if number not in closed]
    with contextlib.ExitStack() as stack:
        recording = list(map(Run(stack, [redis], protocol).record, lines))
    with contextlib.ExitStack() as stack:
        replay = Replay(Run(stack, nodes, protocol), len(nodes))
        for line, arrivals in zip(lines, recording, strict=True):
            try:
                replay.step(line, arrivals)
            except (AssertionError, TimeoutError) as error:
                error.args = (f"{line.text[:200]}: {error}",)
                raise
    extra = replay.received - replay.expected
    assert len(nodes) > 1 or not extra, f"invalidations that Redis does not send: {extra}"


def checks(redis: servers.Address, nodes: Sequence[servers.Address]) -> Iterator[tuple[str, Callable[[], object]]]:
    for case in oracle.cases(SCENARIOS):
        for protocol in oracle.PROTOCOLS:
            yield f"{case.name} (RESP{protocol})", functools.partial(compare, case, protocol, redis, nodes)


def main() -> int:
    arguments = servers.arguments(__doc__)
    try:
        redis = servers.Redis()
    except servers.AbsentError as error:
        print(f"skipped: {error}", file=sys.stderr)
        return servers.SKIPPED
    with redis.running() as theirs, servers.chosen(arguments) as ours:
        return run_checks(checks(theirs, ours), arguments.only, lambda: None)


if __name__ == "__main__":
    sys.exit(main())
