"""A closed-loop Redis client. Each connection sends a pipeline, waits for all its replies, and sends the next one.

Unlike redis-benchmark, it can mix commands, use each key once, and connect from several machines. It formats a whole
pipeline at once and counts the lines of the replies, so its cost per command is low.
"""

import contextlib
import dataclasses
import itertools
import operator
import re
import select
import time
from collections.abc import Iterator, Mapping, Sequence

import wire

from clustering.systems import SETTLE_SECONDS, TIMEOUT_SECONDS, Route, RowError, System

NUMBER_BYTES = 12
PLACEHOLDER = re.compile(r"\{(\d+)\}")
# The commands that reply with a bulk string, which has two lines. All other replies have one.
BULK_REPLIES = {"GET", "HGET", "LINDEX", "ZSCORE"}
# The commands whose reply 0 means that a key or an element is missing.
COUNTING = {"DEL", "EXPIRE", "SISMEMBER"}


class Pipeline:
    """Commands that are sent together. `{0}`, `{1}` and so on stand for numbers that change with each pipeline."""

    def __init__(self, commands: Sequence[str]) -> None:
        indices = [int(index) for command in commands for index in PLACEHOLDER.findall(command)]
        self.numbers = max(indices) + 1
        self.arguments = operator.itemgetter(*indices)
        blank = "\0" * NUMBER_BYTES
        encoded = b"".join(wire.command(PLACEHOLDER.sub(blank, command).encode().split()) for command in commands)
        self.template = encoded.replace(blank.encode(), b"%b")
        names = [command.split()[0] for command in commands]
        # A command in a transaction has the additional reply QUEUED.
        queued = sum(names.index("EXEC", start) - start - 1 for start, name in enumerate(names) if name == "MULTI")
        values = sum(command.count(" ") for command in commands if command.startswith("MGET "))
        self.reply_lines = sum(2 if name in BULK_REPLIES else 1 for name in names) + queued + 2 * values
        self.is_zero_a_miss = COUNTING.issuperset(names)

    def format(self, numbers: Iterator[bytes]) -> bytes | None:
        """The next request, or None if there are not enough numbers left."""
        taken = tuple(itertools.islice(numbers, self.numbers))
        return self.template % self.arguments(taken) if len(taken) == self.numbers else None

    def requests(self, numbers: Iterator[bytes]) -> Iterator[bytes]:
        return iter(lambda: self.format(numbers) or b"", b"")

    def is_complete(self, replies: bytes) -> bool:
        """Whether all replies have arrived. Raises RowError at an error or a miss."""
        # No value contains a minus sign, so it marks an error or a null reply.
        if b"-" in replies and replies.endswith(b"\n"):
            line = next(line for line in replies.splitlines() if b"-" in line)
            raise RowError(f"the server replied {line[:200].decode(errors='replace')}")
        if self.is_zero_a_miss and b":0\r" in replies:
            raise RowError("a key or an element is missing")
        return replies.count(b"\n") >= self.reply_lines


@dataclasses.dataclass(frozen=True)
class Sample:
    """The result of a load. `count` is the number of requests or jobs, and `cpu_seconds` the CPU time of all servers."""

    count: int
    seconds: float
    cpu_seconds: float

    @property
    def rate(self) -> float:
        return self.count / self.seconds

    @property
    def cpu_micros(self) -> float:
        return self.cpu_seconds / self.count * 1e6


def shifted(command: str, offset: int) -> str:
    return PLACEHOLDER.sub(lambda it: f"{{{int(it[1]) + offset}}}", command)


def repeated(commands: Sequence[str], times: int) -> list[str]:
    """Repeats the commands, each time with new placeholders."""
    step = Pipeline(commands).numbers
    return [shifted(command, turn * step) for turn in range(times) for command in commands]


def exchange(requests: Mapping[wire.Connection, Iterator[bytes]], pipeline: Pipeline, deadline: float) -> int:
    """Sends each connection's pipelines until the deadline or their end. Returns their count once all have their replies."""
    sockets = {connection.socket.fileno(): connection.socket for connection in requests}
    unsent = {connection.socket.fileno(): pipelines for connection, pipelines in requests.items()}
    pending: dict[int, bytes] = {}
    completed = 0

    def send(descriptor: int) -> None:
        if time.monotonic() < deadline and (request := next(unsent[descriptor], None)):
            sockets[descriptor].sendall(request)
            pending[descriptor] = b""

    with select.epoll() as poller:
        for descriptor, socket in sockets.items():
            # With a timeout, Python would poll before each read and write.
            socket.settimeout(None)
            poller.register(descriptor, select.EPOLLIN)
            send(descriptor)
        while pending:
            events = poller.poll(TIMEOUT_SECONDS)
            if not events:
                raise RowError(f"no reply within {TIMEOUT_SECONDS} s")
            for descriptor, _ in events:
                received = sockets[descriptor].recv(wire.READ_BYTES)
                if not received or descriptor not in pending:
                    raise RowError("the server closed a connection, or sent an unexpected reply")
                pending[descriptor] += received
                if pipeline.is_complete(pending[descriptor]):
                    del pending[descriptor]
                    completed += 1
                    send(descriptor)
    return completed


def run(system: System, routes: Sequence[Route], pipeline: Pipeline, numbers: Iterator[bytes], seconds: float) -> Sample:
    """Runs one connection for each route. The result counts pipelines."""
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(contextlib.closing(route.connect())) for route in routes]
        for connection in connections:
            connection.call(b"PING")
        cpu_before, began = system.cpu_seconds(), time.monotonic()
        count = exchange(dict.fromkeys(connections, pipeline.requests(numbers)), pipeline, began + seconds)
        duration = time.monotonic() - began
        time.sleep(SETTLE_SECONDS)
        return Sample(count, duration, system.cpu_seconds() - cpu_before)
