#!/usr/bin/env python3
"""Cuts the power of three containers under load, several times in a row, and checks what the cluster has afterwards.

Each node has its own ext4 file system on a loop device. A power cut shuts these file systems down without a flush, so the
kernel discards all unsynced pages. The containers then start again, each with a new boot id of the kernel.

With `sync: batch`, every acknowledged Set and Delete must survive. With `sync: second`, those of the last seconds may be
undone. Needs root, a Docker engine on this machine, and the image (`make docker`). Exit codes: 0 passed, 1 failed, 77
skipped because one of them is missing.
"""

import argparse
import contextlib
import dataclasses
import fcntl
import json
import os
import pathlib
import random
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
import uuid
from collections.abc import Iterator

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent / "redis"))

import launcher  # noqa: E402
import wire  # noqa: E402

IMAGE = os.environ.get("SHARD_CACHE_IMAGE", "shard-cache:latest")
PROJECT = f"shard-cache-power-{os.getpid()}"
SKIPPED = 77
DISK_BYTES = 1 << 30
RETURN_SECONDS = 180
# The ioctl EXT4_IOC_SHUTDOWN, and its flag that flushes neither the data nor the journal.
SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
# A node delays its replies if a change has waited 2 s for a sync. The rest is for the interval of that check.
UNDONE_SECONDS_MAX = 2.5
CLIENT_PORT, HTTP_PORT = 8080, 8081
PIPELINE = 50
# The image has no shell, and Docker does not mount into /proc. The host's programs therefore replace the boot id.
HOST_PROGRAMS = [path for path in ("/bin", "/lib", "/lib64", "/usr") if pathlib.Path(path).exists()]
START = 'mount --bind /boot_id /proc/sys/kernel/random/boot_id && exec /shard-cache serve "$@"'


def run(*command: str | pathlib.Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, command))} exited with {done.returncode}: {done.stderr.strip()}")
    return done.stdout.strip()


class Machine:
    """A container with its own disk."""

    def __init__(self, folder: pathlib.Path, number: int, sync: str) -> None:
        self.name, self.sync, self.address = f"{PROJECT}-{number}", sync, ""
        self.disk, self.mounted, self.boot_id = (folder / f"{part}-{number}" for part in ("disk", "mounted", "boot"))
        self.mounted.mkdir()
        with self.disk.open("wb") as disk:
            disk.truncate(DISK_BYTES)
        run("mkfs.ext4", "-q", self.disk)

    def switch_on(self) -> None:
        run("mount", "-o", "loop", self.disk, self.mounted)
        self.boot_id.write_text(f"{uuid.uuid4()}\n")
        volumes = [f"{self.mounted}:/data", f"{self.boot_id}:/boot_id:ro", *(f"{it}:{it}:ro" for it in HOST_PROGRAMS)]
        run("docker", "run", "--detach", f"--name={self.name}", f"--network={PROJECT}", "--user=0", "--no-healthcheck",
            "--cap-add=SYS_ADMIN", "--security-opt=apparmor=unconfined", *(f"--volume={it}" for it in volumes),
            "--entrypoint=/bin/sh", IMAGE, "-c", START, "sh", "--data-dir=/data/node", f"--node-name={self.name}",
            f"--advertise={self.name}", f"--seed={PROJECT}-1:7946", "--min-members=3",
            f"--set=persistence.sync={self.sync}", "--set=server.limits.cpu_threshold=1")
        networks = json.loads(run("docker", "inspect", "--format={{json .NetworkSettings.Networks}}", self.name))
        self.address = networks[PROJECT]["IPAddress"]

    def discard_unsynced_pages(self) -> None:
        directory = os.open(self.mounted, os.O_RDONLY)
        try:
            fcntl.ioctl(directory, SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        finally:
            os.close(directory)

    def switch_off(self) -> None:
        subprocess.run(["docker", "rm", "--force", self.name], capture_output=True, timeout=120, check=False)
        if self.mounted.is_mount():
            run("umount", self.mounted)

    def get(self, path: str) -> str:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.address}:{HTTP_PORT}{path}", timeout=10) as response:
            return str(response.read().decode())

    def is_healthy(self) -> bool:
        try:
            return bool(json.loads(self.get("/health"))["status"] == "ok")
        except OSError:
            return False


@dataclasses.dataclass(frozen=True)
class Write:
    """An acknowledged Set, or a Delete if `value` is None."""

    value: bytes | None
    acknowledged: float


class Writer(threading.Thread):
    """Sets new keys through one node, and overwrites and deletes earlier ones, until the node stops answering."""

    def __init__(self, machine: Machine, prefix: str, earlier: list[bytes]) -> None:
        super().__init__(daemon=True)
        self.connection = wire.Connection((machine.address, CLIENT_PORT))
        self.prefix, self.earlier = prefix, earlier
        self.acknowledged: dict[bytes, Write] = {}
        # Each key is written at most once in a round.
        self.sent: dict[bytes, bytes | None] = {}

    def next_write(self, number: int) -> tuple[bytes, bytes | None]:
        new = f"{self.prefix}-{number}".encode()
        if number % 5 > 1 or not self.earlier:
            return new, new * 4
        return self.earlier.pop(), (new if number % 5 else None)

    def run(self) -> None:
        with contextlib.suppress(OSError, wire.ClosedError):
            while True:
                writes = dict(self.next_write(len(self.sent) + it) for it in range(PIPELINE))
                self.sent |= writes
                commands = ((b"DEL", key) if value is None else (b"SET", key, value) for key, value in writes.items())
                self.connection.send(b"".join(map(wire.command, commands)))
                for key, value in writes.items():
                    if self.connection.reply().kind != b"-":
                        self.acknowledged[key] = Write(value, time.monotonic())
                time.sleep(0.02)


def read(machine: Machine, keys: list[bytes]) -> dict[bytes, bytes | None]:
    connection = wire.Connection((machine.address, CLIENT_PORT))
    found: dict[bytes, bytes | None] = {}

    def has_all() -> bool:
        missing = [key for key in keys if key not in found]
        for first in range(0, len(missing), PIPELINE):
            some = missing[first:first + PIPELINE]
            connection.send(b"".join(wire.command((b"GET", key)) for key in some))
            replies = [(key, connection.reply()) for key in some]
            found.update({key: reply.data or None for key, reply in replies if reply.kind != b"-"})
        return len(found) == len(keys)

    with connection.socket:
        launcher.until("all keys are readable", has_all, RETURN_SECONDS)
    return found


def start(machines: list[Machine]) -> None:
    for machine in random.sample(machines, len(machines)):
        machine.switch_on()
    launcher.until("all nodes are healthy", lambda: all(it.is_healthy() for it in machines), RETURN_SECONDS)


def write_until_power_cut(machines: list[Machine], number: int, keys: list[bytes]) -> list[Writer]:
    random.shuffle(keys)
    writers = [Writer(it, f"{number}-{place}", keys[place::len(machines)]) for place, it in enumerate(machines)]
    for writer in writers:
        writer.start()
    launcher.until("each node has acknowledged writes", lambda: all(len(it.acknowledged) > 1000 for it in writers),
                   RETURN_SECONDS)
    time.sleep(UNDONE_SECONDS_MAX + random.random())
    run("docker", "pause", *(it.name for it in machines))
    for machine in machines:
        machine.discard_unsynced_pages()
    for machine, writer in zip(machines, writers, strict=True):
        machine.switch_off()
        with contextlib.suppress(OSError):
            writer.connection.socket.shutdown(socket.SHUT_RDWR)
        writer.join()
        writer.connection.socket.close()
    return writers


def one_round(machines: list[Machine], number: int, values: dict[bytes, bytes | None]) -> int:
    """Checks one power cut, and updates the expected values. Returns the number of undone writes."""
    writers = write_until_power_cut(machines, number, list(values))
    sent = {key: value for it in writers for key, value in it.sent.items()}
    acknowledged = {key: write for it in writers for key, write in it.acknowledged.items()}
    start(machines)
    found = read(machines[number % len(machines)], list(values.keys() | sent.keys()))
    for key, value in found.items():
        if value not in (values.get(key), sent.get(key, values.get(key))):
            raise RuntimeError(f"{key!r} has {value!r}, although it had {values.get(key)!r} before this round")
    last = max(it.acknowledged for it in acknowledged.values())
    ages = [last - write.acknowledged for key, write in acknowledged.items() if found[key] != write.value]
    sync, oldest = machines[0].sync, f", the oldest {max(ages):.2f} s before the cut" if ages else ""
    print(f"{sync}, cut {number}: {len(acknowledged)} writes acknowledged, {len(ages)} undone{oldest}", flush=True)
    if ages and (sync == "batch" or max(ages) > UNDONE_SECONDS_MAX):
        raise RuntimeError("acknowledged writes were undone")
    for machine in machines:
        metrics = launcher.scrape(f"{machine.address}:{HTTP_PORT}")
        if metrics.total("persistence_start", 'memory="successor"', 'reason="power_loss"') != 1:
            raise RuntimeError(f"{machine.name} did not start as a successor")
        if metrics.total("slots_lost_total") > 0:
            raise RuntimeError(f"{machine.name} has declared slots lost")
    # A write that is on only one disk may still take effect, so later rounds leave its key alone.
    values.clear()
    values.update({key: value for key, value in found.items() if value == sent.get(key, value)})
    return len(ages)


@contextlib.contextmanager
def cluster(sync: str) -> Iterator[list[Machine]]:
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=PROJECT)))
        run("docker", "network", "create", "--internal", PROJECT)
        stack.callback(run, "docker", "network", "rm", PROJECT)
        machines = [Machine(folder, number, sync) for number in (1, 2, 3)]
        for machine in machines:
            stack.callback(machine.switch_off)
        try:
            start(machines)
            yield machines
        except (RuntimeError, TimeoutError):
            for machine in machines:
                subprocess.run(["docker", "logs", "--tail=20", machine.name], check=False)
            raise


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--cuts", type=int, default=10, help="power cuts in a row for each policy (default: 10)")
    cuts = parser.parse_args().cuts
    if os.geteuid() != 0 or not all(map(shutil.which, ("docker", "mkfs.ext4"))):
        print("skipped: this needs root, docker and mkfs.ext4", file=sys.stderr)
        return SKIPPED
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        for sync in ("second", "batch"):
            with cluster(sync) as machines:
                values: dict[bytes, bytes | None] = {}
                undone = sum(one_round(machines, number, values) for number in range(1, cuts + 1))
            if sync == "second" and undone == 0:
                raise RuntimeError("no write was undone, so the power cuts have not discarded unsynced pages")
    except (RuntimeError, TimeoutError) as error:
        print(f"failed: {error}", file=sys.stderr)
        return 1
    print(f"passed: the cluster came back by itself after {cuts} power cuts with each policy")
    return 0


if __name__ == "__main__":
    sys.exit(main())
