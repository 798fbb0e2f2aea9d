#!/usr/bin/env python3
"""Differential test: sends the same commands to Redis 7.4 and to shard-cache, in RESP2 and RESP3, and compares the replies.

    oracle.py                        the cases in tests/redis/cases, then random pipelines
    oracle.py --only 'SET with'      only the cases whose names match, and no pipelines
    oracle.py --seed 7 --steps 12    only the first 12 steps of the pipeline with seed 7
    oracle.py --nodes 3              test a cluster, with each command at a random node
    oracle.py --nodes 3 --pipelined  only the pipelines, each sent to one node at once
    oracle.py --nodes 3 --contended  only the pipelines, while scripts at all nodes compete for their keys

judge.py lists the accepted differences. The cases in cases/redis-8 and cases/valkey have commands that Redis 7.4 lacks, and
use those servers. Takes the servers from the PATH, or installs them from conda-forge into the target directory.
Exits with code 77 if neither is possible. The last line is "N passed, M failed".

The lines of a case are commands, quoted as in redis-cli. "x"*5 stands for xxxxx. These prefixes are possible:
  @2       use a second connection
  wait     repeat GET, EXISTS or TTL until both servers report that the key is gone
  pages    SCAN without a cursor: compare the keys of all pages, in any order
  closes   compare all replies until the server closes the connection
  absent   a command that only Redis supports: shard-cache must reply like Redis to an unknown command
  raw      send these bytes unchanged, and compare all replies
  fill     write N keys with a prefix
"""

import argparse
import contextlib
import dataclasses
import itertools
import pathlib
import random
import re
import secrets
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence

sys.dont_write_bytecode = True

import pipelines  # noqa: E402
import rivals  # noqa: E402
import servers  # noqa: E402
import syntax  # noqa: E402
import wire  # noqa: E402
from judge import Judge, shown  # noqa: E402
from wire import ClosedError, Connection, NotRespError, Reply  # noqa: E402

CASES = pathlib.Path(__file__).resolve().parent / "cases"
PROTOCOLS = (2, 3)
# The number of pipelines with fixed and with random seeds.
FIXED_SEEDS = 40
FRESH_SEEDS = 40
STEPS = 150
WAIT_SECONDS = 120
FILL_AT_ONCE = 500
# The replies that mean that a key is gone.
GONE: dict[bytes, tuple[bytes | None]] = {b"GET": (None,), b"EXISTS": (b"0",), b"TTL": (b"-2",)}
# Commands that end a transaction or a watch. The next command may then use another node.
RELEASE = {b"EXEC", b"DISCARD", b"UNWATCH"}
# Commands that change the state of a connection, and are therefore sent to all nodes.
EVERYWHERE = {b"SELECT", b"HELLO", b"AUTH", b"CLIENT", b"RESET", b"QUIT"}


# Commands of a pipeline that belong together.
Step = list[list[bytes]]


@dataclasses.dataclass(frozen=True)
class Side:
    """One side of the comparison: a server, or the nodes of a cluster."""

    name: str
    nodes: list[servers.Address]
    # Whether one node gets a whole pipeline. Otherwise each command goes to a random node.
    is_pipelined: bool = True
    is_contended: bool = False

    def flags(self) -> str:
        """The flags that select this side."""
        if len(self.nodes) == 1:
            return ""
        return f" --nodes {len(self.nodes)}" + " --pipelined" * self.is_pipelined + " --contended" * self.is_contended


class Session:
    """A logical connection: one connection to a server, or one to each node of a cluster."""

    def __init__(self, side: Side, protocol: int, seed: int) -> None:
        self.side = side
        self.protocol = protocol
        self.random = random.Random(seed)
        self.connections: list[Connection] = []
        self.at: int | None = None
        # Commands of the open transaction that other nodes must execute, too.
        self.repeated: list[Sequence[bytes]] = []

    def connected(self) -> list[Connection]:
        if not self.connections:
            self.connections = [Connection(node) for node in self.side.nodes]
            if self.protocol != 2:
                for connection in self.connections:
                    connection.call(b"HELLO", b"%d" % self.protocol)
        return self.connections

    def one(self) -> Connection:
        """The connection to the node with the open transaction. Without a transaction, a random one."""
        return self.random.choice(self.connected()) if self.at is None else self.connected()[self.at]

    def call(self, words: Sequence[bytes]) -> Reply:
        name = words[0].upper()
        if name in (b"MULTI", b"WATCH") and self.at is None:
            self.at = self.random.randrange(len(self.connected()))
        target = self.one()
        reply = target.call(*words)
        if reply == Reply(b"+", b"QUEUED"):
            if name in EVERYWHERE:
                self.repeated = [*self.repeated, words]
        elif name in EVERYWHERE:
            others = [connection.call(*words) for connection in self.connections if connection is not target]
            if name == b"RESET":
                self.at, self.repeated = None, []
            return next((other for other in others if other.kind != reply.kind), reply)
        elif name in RELEASE and (reply.kind != b"-" or reply.data.startswith(b"EXECABORT")):
            self.at, repeated = None, self.repeated
            self.repeated = []
            if name == b"EXEC" and reply.value is not None and reply.kind == b"*":
                for again in repeated:
                    self.call(again)
        return reply

    def pages(self, words: Sequence[bytes]) -> Reply:
        """Runs a complete scan. Returns the distinct keys, sorted."""
        found: set[bytes] = set()
        cursor = b"0"
        while True:
            reply = self.call([words[0], cursor, *words[1:]])
            if len(reply.items) != 2 or reply.items[0].kind != b"$" or reply.items[1].kind != b"*":
                return reply
            found |= {key.data for key in reply.items[1].items}
            cursor = reply.items[0].data
            if cursor == b"0":
                return Reply(b"*", tuple(Reply(b"$", key) for key in sorted(found)))

    def raw(self, data: bytes) -> Reply:
        """Sends bytes, and returns all replies. A final ECHO with a random value marks the end of the replies."""
        connection = self.one()
        last = secrets.token_hex(8).encode()
        connection.send(data + wire.command([b"ECHO", last]))
        replies = []
        while (reply := connection.reply()) != Reply(b"$", last):
            replies.append(reply)
        return Reply(b"*", tuple(replies))

    def closes(self, data: bytes) -> Reply:
        connection = self.one()
        with contextlib.suppress(ClosedError):
            connection.send(data)
        try:
            return Reply(b"*", tuple(connection.until_closed()))
        except TimeoutError:
            return Reply(b"-", b"(the connection stays open)")
        finally:
            self.close()

    def fill(self, count: int, prefix: bytes) -> Reply:
        connection = self.one()
        for first in range(0, count, FILL_AT_ONCE):
            numbers = range(first, min(first + FILL_AT_ONCE, count))
            connection.send(b"".join(wire.command([b"SET", b"%s%d" % (prefix, number), b"x"]) for number in numbers))
            for _ in numbers:
                if (reply := connection.reply()) != Reply(b"+", b"OK"):
                    return reply
        return Reply(b"+", b"OK")

    def close(self) -> None:
        for connection in self.connections:
            connection.close()
        self.connections, self.at = [], None


@dataclasses.dataclass
class Case:
    """A sequence of commands that runs on empty servers."""

    name: str
    # A key of servers.PEERS.
    peer: str = "redis"
    lines: list[str] = dataclasses.field(default_factory=list)


class Oracle:
    """Runs cases and pipelines on both sides, and counts the results."""

    def __init__(self, theirs: Side, ours: Side, seed: int, itself: bool) -> None:
        self.sides = (theirs, ours)
        self.itself = itself
        self.seed = seed
        self.passed = 0
        self.failed = 0

    def both(self, protocol: int) -> tuple[Session, Session]:
        return (Session(self.sides[0], protocol, self.seed), Session(self.sides[1], protocol, self.seed))

    def flush(self) -> None:
        """Removes all keys on both sides."""
        deadline = time.monotonic() + WAIT_SECONDS
        for side in self.sides:
            with contextlib.closing(Connection(side.nodes[0])) as connection:
                while (reply := connection.call(b"FLUSHALL")) != Reply(b"+", b"OK"):
                    # On a busy machine, a flush can miss its deadline.
                    again = reply.data.startswith((b"MASTERDOWN", b"ERR shard-cache: outcome"))
                    if not again or time.monotonic() > deadline:
                        raise RuntimeError(f"{side.name} replied to FLUSHALL with {reply}")

    def case(self, case: Case) -> None:
        """Runs a case in both protocols: first command by command, then as one pipeline."""
        found: dict[str, list[str]] = {}
        runs: list[tuple[str, Callable[[int], list[str]]]] = [("", lambda protocol: self.stepwise(case, protocol))]
        if len(self.sides[1].nodes) == 1 and (words := plain(case)):
            runs.append((" pipelined", lambda protocol: self.piped(words, protocol)))
        for how, run in runs:
            for protocol in PROTOCOLS:
                for difference in run(protocol):
                    found.setdefault(difference, []).append(f"RESP{protocol}{how}")
        self.record(case.name, [f"{difference}   ({', '.join(where)})" for difference, where in found.items()])

    def record(self, name: str, differences: list[str]) -> None:
        if differences:
            self.failed += 1
            print("\n    ".join([f"FAILED  {name}", *differences]), flush=True)
        else:
            self.passed += 1

    def stepwise(self, case: Case, protocol: int) -> list[str]:
        """Runs a case command by command. Returns the differences."""
        self.flush()
        sessions: dict[str, tuple[Session, Session]] = {}
        judges: dict[str, Judge] = {}
        differences = []
        try:
            for line in case.lines:
                number, rest = (line[1:].split(" ", 1)) if line.startswith("@") else ("1", line)
                if self.itself and rest.startswith("absent "):
                    continue
                pair = sessions.setdefault(number, self.both(protocol))
                judge = judges.setdefault(number, Judge(len(self.sides[1].nodes)))
                if difference := step(judge, *pair, rest):
                    differences.append(f"{line[:200]}: {difference}")
        finally:
            for session in (session for pair in sessions.values() for session in pair):
                session.close()
        return differences

    def piped(self, commands: list[list[bytes]], protocol: int, pieces: random.Random | None = None) -> list[str]:
        """Sends all commands before reading any reply. Returns the differences."""
        return [f"{shown(commands[at])[:200]}: {difference}" for at, difference in self.pipeline(commands, protocol, pieces)]

    def pipeline(self, commands: list[list[bytes]], protocol: int, pieces: random.Random | None) -> list[tuple[int, str]]:
        self.flush()
        judge = Judge(len(self.sides[1].nodes))
        answers = []
        for session in self.both(protocol):
            with contextlib.closing(session):
                answers.append(session_answers(session, commands, pieces))
        return [(at, difference) for at, words in enumerate(commands)
                if (difference := judge.differs(words, answers[0][at], answers[1][at]))]

    def seeded(self, seed: int, count: int) -> None:
        """Runs a random pipeline. If the replies differ, reduces it to a minimal sequence that reproduces the difference."""
        protocol = PROTOCOLS[seed % len(PROTOCOLS)]
        steps = pipelines.steps(seed, count)

        def first(tried: list[Step]) -> tuple[int, str] | None:
            """The first step whose replies differ, and the difference."""
            commands = [words for step in tried for words in step]
            found = next(iter(self.pipeline(commands, protocol, random.Random(seed))), None)
            if found is None:
                return None
            step = next(at for at, end in enumerate(itertools.accumulate(map(len, tried))) if end > found[0])
            return step, f"{shown(commands[found[0]])[:300]}: {found[1]}"

        found = first(steps)
        if found is None:
            self.passed += 1
            return
        length, lines = found[0] + 1, [found[1]]
        while length < count and first(steps[:length]) is None:
            length = min(2 * length, count)
        lines.append(f"replay: tests/redis/oracle.py --seed {seed} --steps {length}{self.sides[1].flags()}")
        needed = reduced(steps[:length], first)
        if needed is None:
            lines.append("the difference did not occur again")
        else:
            lines += [f"minimal sequence, in RESP{protocol}:", *(f"  {shown(words)}" for step in needed for words in step)]
            if (last := first(needed)) is not None:
                lines.append(last[1])
        self.record(f"pipeline with seed {seed}", lines)


def reduced(steps: list[Step], first: Callable[[list[Step]], tuple[int, str] | None]) -> list[Step] | None:
    """Removes steps as long as the last step differs, and only that one. Removes many at a time first."""
    if first(steps) is None:
        return None
    size = len(steps) // 2
    while size > 0:
        at = len(steps) - 1
        while at > 0:
            start = max(0, at - size)
            fewer = steps[:start] + steps[at:]
            if (differs := first(fewer)) is not None and differs[0] == len(fewer) - 1:
                steps = fewer
            at = start
        size //= 2
    return steps


def session_answers(session: Session, commands: list[list[bytes]], pieces: random.Random | None) -> list[Reply]:
    """Sends commands as one pipeline, split at random positions if `pieces` is given. Sends them one by one if the side is
    not pipelined. Returns the replies."""
    answers: list[Reply] = []
    try:
        if not session.side.is_pipelined:
            for words in commands:
                answers.append(session.call(words))
            return answers
        connection = session.one()
        data = b"".join(map(wire.command, commands))
        cuts = sorted(pieces.sample(range(1, len(data)), min(len(data) - 1, pieces.randrange(40)))) if pieces else []
        # Send in a separate thread: a server may stop reading until the client has read its replies.
        sender = threading.Thread(target=send_pieces, args=(connection, data, [0, *cuts, len(data)]), daemon=True)
        sender.start()
        for _ in commands:
            answers.append(connection.reply())
        sender.join()
    except (ClosedError, NotRespError, TimeoutError) as error:
        answers += [broken(error)] * (len(commands) - len(answers))
    return answers


def send_pieces(connection: Connection, data: bytes, cuts: list[int]) -> None:
    # If the server closes the connection, the reading thread reports it.
    with contextlib.suppress(ClosedError, OSError):
        for start, stop in itertools.pairwise(cuts):
            connection.send(data[start:stop])


def broken(error: Exception) -> Reply:
    """A placeholder for a missing reply."""
    return Reply(b"-", f"({type(error).__name__.removesuffix('Error')}: {error})".encode())


def step(judge: Judge, theirs: Session, ours: Session, line: str) -> str | None:
    """Runs a line of a case on both sides. Returns the difference, if there is one."""
    verb, _, rest = line.partition(" ")
    words = wire.words(rest if verb in VERBS else line)
    if verb == "absent":
        # A command name of the same length that neither side knows.
        unknown = b"Z" * len(words[0])
        expected = answer(theirs, lambda session: session.call([unknown, *words[1:]]))
        expected = Reply(expected.kind, expected.data.replace(unknown, words[0]))
        return judge.differs(words, expected, answer(ours, lambda session: session.call(words)))
    if verb == "wait":
        return waited(judge, theirs, ours, words)
    act = VERBS.get(verb, lambda session, words: session.call(words))
    return judge.differs(words, *(answer(session, lambda session: act(session, words)) for session in (theirs, ours)))


def answer(session: Session, act: Callable[[Session], Reply]) -> Reply:
    try:
        return act(session)
    except (ClosedError, NotRespError, TimeoutError) as error:
        session.close()
        return broken(error)


def waited(judge: Judge, theirs: Session, ours: Session, words: list[bytes]) -> str | None:
    """Repeats a command until both sides report that the key is gone."""
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        replies = [session.call(words) for session in (theirs, ours)]
        if all(reply.value in GONE[words[0]] for reply in replies):
            return judge.differs(words, *replies)
        if time.monotonic() > deadline:
            return f"still there: redis {replies[0]}, ours {replies[1]}"
        time.sleep(0.005)


def bytes_of(words: Sequence[bytes]) -> bytes:
    """The bytes after `raw`, or the encoding of a command."""
    return b"".join(words[1:]) if words[0] == b"raw" else wire.command(words)


VERBS: dict[str, Callable[[Session, list[bytes]], Reply]] = {
    "absent": lambda session, words: session.call(words),
    "wait": lambda session, words: session.call(words),
    "pages": lambda session, words: session.pages(words),
    "closes": lambda session, words: session.closes(bytes_of(words)),
    "raw": lambda session, words: session.raw(b"".join(words)),
    "fill": lambda session, words: session.fill(int(words[0]), words[1]),
}


def plain(case: Case) -> list[list[bytes]]:
    """The commands of a case. Empty if a line has a prefix, or a wrong user, which Redis 7.4 does not answer in a
    pipeline."""
    if any(line.startswith("@") or "AUTH nobody" in line or line.split(" ")[0] in VERBS for line in case.lines):
        return []
    return [wire.words(line) for line in case.lines]


def cases(folder: pathlib.Path = CASES) -> Iterator[Case]:
    for path in sorted(folder.rglob("*.txt")):
        case = None
        for line in path.read_text().splitlines():
            if line.startswith("== "):
                if case:
                    yield case
                case = Case(f"{path.stem}: {line[3:]}", "redis" if path.parent == folder else path.parent.name)
            elif line.strip() and not line.startswith("#"):
                if case is None:
                    raise ValueError(f"{path.name}: {line} is before the first case")
                case.lines.append(line)
        if case:
            yield case


@contextlib.contextmanager
def our_side(arguments: argparse.Namespace, redis: servers.Redis) -> Iterator[Side]:
    with contextlib.ExitStack() as stack:
        if arguments.itself:
            nodes = [stack.enter_context(redis.running())]
        elif arguments.ours:
            nodes = [(host, int(port)) for host, port in (each.rsplit(":", 1) for each in arguments.ours.split(","))]
        else:
            binary, count = arguments.binary.resolve(), arguments.nodes
            nodes = stack.enter_context(servers.node(binary) if count == 1 else servers.cluster(binary, count))
        if arguments.contended:
            stack.enter_context(rivals.running(nodes, pipelines.ALL_KEYS))
        yield Side("ours", nodes, arguments.pipelined or len(nodes) == 1, arguments.contended)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=servers.ROOT / "shard-cache", help="the shard-cache binary")
    parser.add_argument("--nodes", type=int, default=1, help="number of nodes")
    parser.add_argument("--pipelined", action="store_true", help="send each pipeline to one node at once")
    parser.add_argument("--contended", action="store_true", help="let scripts at all nodes compete for the pipelines' keys")
    parser.add_argument("--ours", metavar="HOST:PORT,...", help="use these running nodes, and delete all their keys")
    parser.add_argument("--itself", action="store_true", help="compare two Redis servers, which must not differ")
    parser.add_argument("--only", metavar="PATTERN", help="run only the cases whose names match, and no pipelines")
    parser.add_argument("--seed", type=int, help="run only the pipeline with this seed")
    parser.add_argument("--steps", type=int, default=STEPS, help="number of steps in a pipeline")
    parser.add_argument("--pipelines", type=int, metavar="N", help="run only N pipelines with random seeds")
    arguments = parser.parse_args()
    servers.stop_on_signals()
    fresh = secrets.randbelow(2**32)
    if arguments.seed is not None:
        seeds, chosen = [arguments.seed], []
    elif arguments.only is not None:
        seeds, chosen = [], [case for case in cases() if re.search(arguments.only, case.name)]
    elif arguments.pipelines is not None:
        seeds, chosen = [*range(fresh, fresh + arguments.pipelines)], []
    else:
        seeds = [*range(FIXED_SEEDS), *range(fresh, fresh + FRESH_SEEDS)]
        chosen = [] if arguments.pipelined or arguments.contended else list(cases())
    if missing := syntax.missing():
        print(f"syntax.py and the commands of the node differ: {', '.join(missing)}")
        return 1
    try:
        peers = {peer: servers.Redis(peer) for peer in servers.PEERS
                 if any(case.peer == peer for case in chosen) or (peer == "redis" and seeds)}
    except servers.AbsentError as error:
        print(f"skipped: {error}", file=sys.stderr)
        return servers.SKIPPED
    passed = failed = 0
    for peer, redis in peers.items():
        with redis.running() as address, our_side(arguments, redis) as ours:
            oracle = Oracle(Side(peer, [address]), ours, fresh, arguments.itself)
            for case in chosen:
                if case.peer == peer:
                    oracle.case(case)
            for seed in seeds if peer == "redis" else []:
                oracle.seeded(seed, arguments.steps)
        passed, failed = passed + oracle.passed, failed + oracle.failed
    print(f"{passed} passed, {failed} failed")
    return 1 if failed or not passed else 0


if __name__ == "__main__":
    sys.exit(main())
