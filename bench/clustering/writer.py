"""The client of the part `failover`. All systems get the same commands, timeouts and retries."""

import bisect
import contextlib
import itertools
import threading
import time
from collections.abc import Iterator, Sequence

import servers
import wire

from clustering.replicated import Locate
from clustering.systems import TIMEOUT_SECONDS, RowError

# The timeout of a connection attempt and of a reply.
REPLY_SECONDS = 0.5
# The pause after an acknowledged write, and after a failed attempt.
WRITE_PAUSE_SECONDS, RETRY_PAUSE_SECONDS = 0.005, 0.01
ERRORS = (OSError, wire.ClosedError, RowError)


def checked(connection: wire.Connection, words: Sequence[str]) -> wire.Reply:
    reply = connection.call(*(word.encode() for word in words))
    if reply.kind == b"-":
        raise RowError(f"{words[0]}: {reply}")
    return reply


def call(server: servers.Address, words: Sequence[str]) -> wire.Reply:
    with contextlib.closing(wire.Connection(server, REPLY_SECONDS)) as connection:
        return checked(connection, words)


class Writer:
    """Creates keys one at a time, with SET and INCR in turn. After any failure, it reconnects and repeats the write."""

    def __init__(self, locate: Locate, key_prefix: str) -> None:
        self.locate, self.key_prefix = locate, key_prefix
        # The time of each acknowledgement. Its index is the number of its key.
        self.acknowledged: list[float] = []
        self.last_server: servers.Address | None = None
        self.is_stopped = threading.Event()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        thread = threading.Thread(target=self.run)
        thread.start()
        try:
            yield
        finally:
            self.is_stopped.set()
            thread.join()

    def run(self) -> None:
        for attempt in itertools.count():
            with contextlib.suppress(*ERRORS):
                self.write_to(self.locate(call, attempt))
            if self.is_stopped.wait(RETRY_PAUSE_SECONDS):
                return

    def write_to(self, server: servers.Address) -> None:
        with contextlib.closing(wire.Connection(server, REPLY_SECONDS)) as connection:
            while not self.is_stopped.is_set():
                number = len(self.acknowledged)
                checked(connection, ["INCR", self.key(number)] if number % 2 else ["SET", self.key(number), "1"])
                self.acknowledged.append(time.monotonic())
                self.last_server = server
                time.sleep(WRITE_PAUSE_SECONDS)

    def key(self, number: int) -> str:
        return f"{self.key_prefix}:{number}"

    def writes_since(self, moment: float) -> int:
        return len(self.acknowledged) - bisect.bisect(self.acknowledged, moment)

    def longest_pause(self, failed_at: float) -> float:
        """The longest time between two acknowledgements, from the last one before the failure, in seconds."""
        first = bisect.bisect(self.acknowledged, failed_at) - 1
        return max(after - before for before, after in itertools.pairwise(self.acknowledged[first:]))

    def missing(self) -> int:
        """The number of acknowledged keys that do not exist at the server of the last write."""
        if self.last_server is None:
            raise RowError("no write was acknowledged")
        with contextlib.closing(wire.Connection(self.last_server, TIMEOUT_SECONDS)) as connection:
            return sum(checked(connection, ["GET", self.key(it)]).value is None for it in range(len(self.acknowledged)))
