"""Loads from `redis-benchmark`. It exits at the first error reply, so errors cannot count as throughput."""

import contextlib
import dataclasses
import math
import select
import subprocess
import time
from collections.abc import Callable, Sequence

import wire
from clustering.systems import RowError

from comparison.results import Sample
from comparison.testbed import System, process, redis_programs

VALUE = "v" * 100
SUBSCRIBERS = 50
PUBLISH = ("publish", "channel", VALUE)
# One message as a subscriber receives it.
FRAME = wire.command([word.encode() for word in ("message", *PUBLISH[1:])])
# Enough frames to compare a full read that begins anywhere in the first one.
FRAMES = FRAME * (wire.READ_BYTES // len(FRAME) + 2)
# Time after the last PUBLISH within which all messages must arrive.
DELIVERY_SECONDS = 10
Publishers = Sequence["subprocess.Popen[str]"]


@dataclasses.dataclass(frozen=True)
class Benchmark:
    """A command on connections that are spread evenly over the servers."""

    words: Sequence[str]
    connections: int
    pipeline: int
    # The number of values of `__rand_int__`.
    numbers: int

    def whole(self, requests: float) -> int:
        """Rounds up, because `redis-benchmark` sends only full pipelines."""
        return max(math.ceil(requests / self.pipeline), 1) * self.pipeline

    def send(self, system: System, requests: Sequence[int],
             meanwhile: Callable[[Publishers], None] = lambda _: None) -> list[Sample]:
        """Runs one process for each server. `requests` and the result have one element for each."""
        shares = zip(system.routes, requests, strict=True)
        with contextlib.ExitStack() as stack:
            running = [stack.enter_context(process(
                redis_programs()["redis-benchmark"], "-h", it.server[0], "-p", str(it.server[1]), "--csv", "-n", str(count),
                "-c", str(self.connections // len(requests)), "-P", str(self.pipeline), "-r", str(self.numbers), *self.words,
                stdout=subprocess.PIPE, stderr=subprocess.STDOUT)) for it, count in shares]
            meanwhile(running)
            outputs = [(it.communicate()[0].strip().rpartition("\n")[2], it.returncode) for it in running]
        for line, code in outputs:
            if code != 0:
                raise RowError(f"redis-benchmark: {line}")
        return [parse(line) for line, _ in outputs]

    def publish(self, system: System, requests: Sequence[int]) -> tuple[list[Sample], float]:
        """Like `send`, with new subscribers. Also returns the seconds until the last message has arrived."""
        with contextlib.ExitStack() as stack:
            connections = [stack.enter_context(contextlib.closing(it.connect()))
                           for it in system.clients(SUBSCRIBERS, is_spread=True)]
            for connection in connections:
                if (reply := connection.call(b"SUBSCRIBE", PUBLISH[1].encode())).items[2:] != (wire.Reply(b":", b"1"),):
                    raise RowError(f"SUBSCRIBE: {reply}")
            began, arrivals = time.monotonic(), []
            samples = self.send(system, requests, lambda it: arrivals.append(receive(connections, sum(requests), it)))
        return samples, arrivals[0] - began

    def measure(self, system: System, trial_requests: int, seconds: float) -> Sample:
        """Gives each server requests in proportion to its speed in a trial, so that all are busy for about `seconds`."""
        trial = [self.whole(trial_requests)] * len(system.routes)
        estimates = self.publish(system, trial)[0] if self.words == PUBLISH else self.send(system, trial)
        requests = [self.whole(it["throughput"] * seconds) for it in estimates]
        if self.words != PUBLISH:
            return combine(self.send(system, requests), requests)
        samples, elapsed = self.publish(system, requests)
        return combine(samples, requests) | {"throughput": sum(requests) / elapsed}


def parse(line: str) -> Sample:
    """Parses a line of CSV from its end, because the command in its first column may contain commas."""
    rate, _mean, _least, p50, p95, p99, most = (float(it.strip('"')) for it in line.split(",")[-7:])
    if not math.isfinite(rate):
        raise RowError("the run was too short to be timed")
    return {"throughput": rate, "p50_us": p50 * 1e3, "p95_us": p95 * 1e3, "p99_us": p99 * 1e3, "max_us": most * 1e3,
            "error_ratio": 0}


def combine(samples: Sequence[Sample], requests: Sequence[int]) -> Sample:
    """The latencies of the slowest server, and the throughput until the last one has finished."""
    seconds = max(count / it["throughput"] for it, count in zip(samples, requests, strict=True))
    return min(samples, key=lambda it: it["throughput"]) | {"throughput": sum(requests) / seconds}


def receive(connections: Sequence[wire.Connection], published: int, publishers: Publishers) -> float:
    """Reads until each subscriber has all messages, and returns that time. Compares the bytes instead of parsing them."""
    sockets = {it.socket.fileno(): it.socket for it in connections}
    received, expected, deadline = dict.fromkeys(sockets, 0), published * len(FRAME), math.inf
    with select.epoll() as poller:
        for descriptor, socket in sockets.items():
            # With a timeout, Python would poll before each read.
            socket.settimeout(None)
            poller.register(descriptor, select.EPOLLIN)
        while min(received.values()) < expected:
            if deadline == math.inf and all(it.poll() is not None for it in publishers):
                deadline = time.monotonic() + DELIVERY_SECONDS
            if time.monotonic() > deadline:
                raise RowError(f"{sum(received.values()) // len(FRAME)} of {published * len(sockets)} messages arrived "
                               f"within {DELIVERY_SECONDS} s after the last PUBLISH")
            for descriptor, _ in poller.poll(0.1):
                data, before = sockets[descriptor].recv(wire.READ_BYTES), received[descriptor]
                if not data:
                    raise RowError(f"a subscriber lost its connection after {before // len(FRAME)} of {published} messages")
                if before + len(data) > expected or not FRAMES.startswith(data, before % len(FRAME)):
                    raise RowError(f"a subscriber received unexpected data after {before // len(FRAME)} messages")
                received[descriptor] += len(data)
    return time.monotonic()
