"""Starts one node, Redis, Valkey or memcached on loopback, sends pipelined requests to it, and reads its resident memory."""

import contextlib
import dataclasses
import getpass
import itertools
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence

import launcher
from nodes import local_nodes

MIB = 1 << 20
KEY_BYTES = 32
VALUE_BYTES_MAX = 512 << 10
NODE, REDIS, VALKEY, MEMCACHED = "node", "redis", "valkey", "memcached"
PROGRAMS = {REDIS: "redis-server", VALKEY: "valkey-server", MEMCACHED: "memcached"}
SKIPPED = 77
TIMEOUT_SECONDS = 60
# A window is the requests that are sent together. It ends at one of these limits, for requests and for values.
WINDOW_REQUESTS, WINDOW_BYTES = 128, 256 << 10
# Resident memory is stable if it changes by at most this share in this time. A node's allocator returns freed memory
# within a second.
STABLE_SHARE, STABLE_SECONDS = 0.001, 1.5

VALUE = b"x" * VALUE_BYTES_MAX
# The bytes of values, lengths and separators. Without them, a reply consists only of its marker.
NOT_MARKERS = b"x0123456789 \r\n"


@dataclasses.dataclass(frozen=True)
class Protocol:
    """Formats of requests, and markers of replies. All values expire after a day."""

    get: bytes
    set: bytes
    # The last request of a window, and its reply.
    ping: bytes
    pong: bytes
    hit: bytes
    miss: bytes
    stored: bytes


RESP = Protocol(
    get=b"*2\r\n$3\r\nGET\r\n$32\r\nkey-%028d\r\n",
    set=b"*5\r\n$3\r\nSET\r\n$32\r\nkey-%028d\r\n$%d\r\n%b\r\n$2\r\nEX\r\n$5\r\n86400\r\n",
    ping=b"*1\r\n$4\r\nPING\r\n", pong=b"+PONG\r\n", hit=b"$", miss=b"$-", stored=b"+OK\r\n")
# The requests for a value that is cached as the only field of a hash. Writing it has two replies.
HASH_GET = b"*3\r\n$4\r\nHGET\r\n$32\r\nkey-%028d\r\n$1\r\nf\r\n"
HASH_SET = (b"*4\r\n$4\r\nHSET\r\n$32\r\nkey-%028d\r\n$1\r\nf\r\n$%d\r\n%b\r\n"
            b"*3\r\n$6\r\nEXPIRE\r\n$32\r\nkey-%028d\r\n$5\r\n86400\r\n")
# In a workload with hashes, only one key in this many has a string.
STRING_PERIOD = 4
MEMCACHED_TEXT = Protocol(
    get=b"mg key-%028d v\r\n", set=b"set key-%028d 0 86400 %d\r\n%b\r\n",
    ping=b"mn\r\n", pong=b"MN\r\n", hit=b"VA", miss=b"EN", stored=b"STORED\r\n")
# memcached rejects a write if it can free no item of the same slab class.
MEMCACHED_NO_ROOM = b"SERVER_ERROR out of memory storing object\r\n"
# Redis can reject a write even with the policy allkeys-lru.
REDIS_NO_ROOM = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n"


class Server:
    """A running server with one connection. Keys are given as numbers."""

    def __init__(self, name: str, pid: int, connection: socket.socket, http_port: int | None = None) -> None:
        self.name, self.pid, self.connection, self.http_port = name, pid, connection, http_port
        self.protocol = MEMCACHED_TEXT if name == MEMCACHED else RESP
        self.rejected_writes = 0
        self.exchange(b"")
        self.idle_bytes = self.stable_resident_bytes()

    def exchange(self, requests: bytes) -> bytes:
        """Sends the requests, and returns all their replies."""
        self.connection.sendall(requests + self.protocol.ping)
        replies = bytearray()
        while not replies.endswith(self.protocol.pong):
            part = self.connection.recv(64 << 10)
            if not part:
                raise ConnectionError(f"{self.name} closed the connection")
            replies += part
        return bytes(replies).removesuffix(self.protocol.pong)

    def is_hash(self, key: int) -> bool:
        return key % STRING_PERIOD > 0 and self.name != MEMCACHED

    def get(self, keys: Sequence[int], has_hashes: bool = False) -> list[int]:
        """Reads the keys. Returns those that missed, each once."""
        formats = (b"".join([HASH_GET if self.is_hash(key) else self.protocol.get for key in keys]) if has_hashes
                   else self.protocol.get * len(keys))
        markers = self.exchange(formats % tuple(keys)).translate(None, NOT_MARKERS)
        is_miss = markers.replace(self.protocol.miss, b"\1").replace(self.protocol.hit, b"\0")
        if len(is_miss) != len(keys) or is_miss.strip(b"\0\1"):
            raise ValueError(f"unexpected replies of {self.name} to reads: {markers[:400]!r}")
        return list(dict.fromkeys(itertools.compress(keys, is_miss)))

    def set(self, keys: Sequence[int], value_sizes: Sequence[int], has_hashes: bool = False) -> None:
        """Writes the keys. `value_sizes` is indexed by key."""
        request, hashes = self.protocol.set, set(filter(self.is_hash, keys) if has_hashes else ())
        replies = self.exchange(b"".join([
            HASH_SET % (key, value_sizes[key], VALUE[:value_sizes[key]], key) if key in hashes
            else request % (key, value_sizes[key], VALUE[:value_sizes[key]]) for key in keys]))
        rejected = 0 if self.name == NODE else replies.count(MEMCACHED_NO_ROOM) + replies.count(REDIS_NO_ROOM)
        if replies.count(self.protocol.stored) + replies.count(b":") + rejected != len(keys) + len(hashes):
            errors = replies.replace(self.protocol.stored, b"")
            raise ValueError(f"unexpected replies of {self.name} to writes: {errors[:400]!r}")
        self.rejected_writes += rejected

    def entries(self) -> int:
        if self.name == NODE:
            return int(launcher.scrape(f"127.0.0.1:{self.http_port}").total("entries"))
        if self.name in (REDIS, VALKEY):
            return number_after(b":", self.exchange(b"DBSIZE\r\n"))
        return number_after(b"STAT curr_items ", self.exchange(b"stats\r\n"))

    def resident_bytes(self) -> int:
        return resident_bytes([self.pid])

    def stable_resident_bytes(self) -> int:
        return stable_resident_bytes(self.name, [self.pid])


def resident_bytes(pids: Sequence[int]) -> int:
    return sum(map(launcher.memory_bytes, pids))


def stable_resident_bytes(name: str, pids: Sequence[int]) -> int:
    began = since = time.monotonic()
    reference = resident_bytes(pids)
    while time.monotonic() < began + TIMEOUT_SECONDS:
        time.sleep(0.1)
        resident = resident_bytes(pids)
        if abs(resident - reference) > STABLE_SHARE * reference:
            reference, since = resident, time.monotonic()
        elif time.monotonic() >= since + STABLE_SECONDS:
            return resident
    raise TimeoutError(f"the resident memory of {name} still changes after {TIMEOUT_SECONDS} s")


def number_after(label: bytes, text: bytes) -> int:
    if label not in text:
        raise ValueError(f"no {label!r} in {text[:200]!r}")
    return int(float(text.partition(label)[2].split(maxsplit=1)[0]))


def windows(keys: Iterable[int], value_sizes: Sequence[int]) -> Iterator[Sequence[int]]:
    """Splits the keys into windows. A value above WINDOW_BYTES has a window of its own."""
    remaining = iter(keys)
    while window := tuple(itertools.islice(remaining, WINDOW_REQUESTS)):
        yield from split_by_bytes(window, value_sizes)


def split_by_bytes(window: Sequence[int], value_sizes: Sequence[int]) -> Iterator[Sequence[int]]:
    if len(window) == 1 or sum(map(value_sizes.__getitem__, window)) <= WINDOW_BYTES:
        yield window
    else:
        yield from split_by_bytes(window[:len(window) // 2], value_sizes)
        yield from split_by_bytes(window[len(window) // 2:], value_sizes)


def are_installed() -> bool:
    """Whether Redis, Valkey and memcached are on the PATH. Prints their versions, and which one is missing."""
    missing = [program for program in PROGRAMS.values() if shutil.which(program) is None]
    for program in PROGRAMS.values():
        if program not in missing:
            version = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
            print(version.split(" sha=")[0].strip(), file=sys.stderr)
    if missing:
        print(f"skipped: install {' and '.join(missing)}", file=sys.stderr)
    return not missing


def connect(port: int) -> socket.socket:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            connection = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        except ConnectionRefusedError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)
        else:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return connection


@contextlib.contextmanager
def node(binary: str, limit_bytes: int, count: int = 1) -> Iterator[Server]:
    """The first of `count` nodes. Together, they have `limit_bytes` for each copy of the keys."""
    settings = ["server.threads=1", f"server.cache.max_memory={limit_bytes * min(count, 3) // count}",
                "server.limits.request_timeout=30s"]
    if count == 1:
        settings += ["cluster.bootstrap_wait=100ms", "cluster.replication_factor=1", "client.quorum.read_quorum=1",
                     "client.quorum.write_quorum=1"]
    with (tempfile.TemporaryDirectory() as directory, local_nodes(binary, directory, *settings, count=count) as (status, *_),
          connect(status["grpc_port"]) as connection):
        yield Server(NODE, status["pid"], connection, status["http_port"])


@contextlib.contextmanager
def other_server(name: str, limit_bytes: int) -> Iterator[Server]:
    """Redis, Valkey or memcached. The limit of memcached is rounded to MiB."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    if name in (REDIS, VALKEY):
        command = [PROGRAMS[name], "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--appendonly", "no",
                   "--maxmemory", str(limit_bytes), "--maxmemory-policy", "allkeys-lru"]
    else:
        command = ["memcached", "-u", getpass.getuser(), "-l", "127.0.0.1", "-p", str(port), "-U", "0", "-t", "1",
                   "-m", str(round(limit_bytes / MIB))]
    with (tempfile.TemporaryDirectory() as directory,
          subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as process):
        try:
            with connect(port) as connection:
                yield Server(name, process.pid, connection)
        finally:
            process.kill()
