"""Starts Redis servers and shard-cache nodes on free ports of 127.0.0.1, each in a temporary directory."""

import argparse
import contextlib
import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import launcher
import wire

ROOT = pathlib.Path(__file__).resolve().parents[2]
TOOLS = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "tools"
PROGRAMS = ("server", "cli", "benchmark")
# The servers to compare with: the prefix of their programs, and their version. Nodes announce the first one.
PEERS = {"redis": ("redis", "7.4"), "redis-8": ("redis", "8.8"), "valkey": ("valkey", "9.1")}
START_SECONDS = 300
PROBE_SECONDS = 2
COMMAND_SECONDS = 600
# Exit code of a skipped test.
SKIPPED = 77
# Settings for unoptimised nodes on a busy machine: few slots, no shedding and long timeouts.
PATIENT = ["--set=cluster.slots=512", "--set=server.limits.cpu_threshold=1",
           "--set=server.limits.request_timeout=30s", "--set=server.peer.connect_timeout=5s"]
Address = tuple[str, int]


class AbsentError(Exception):
    """Redis is not installed and cannot be downloaded."""


class Redis:
    """The programs of one of the PEERS, from the PATH or from conda-forge."""

    def __init__(self, peer: str = "redis") -> None:
        self.environment = dict(os.environ)
        prefix, version = PEERS[peer]
        server = shutil.which(f"{prefix}-server")
        if server and f"v={version}." in self.output(server, "--version"):
            folder = pathlib.Path(server).parent
        else:
            folder = from_conda_forge(f"{prefix}-server={version}")
        self.programs = {f"redis-{name}": str(folder / f"{prefix}-{name}") for name in PROGRAMS}

    def output(self, program: str, *arguments: str) -> str:
        """Runs a program of Redis. Returns its output, even if it fails."""
        done = subprocess.run([program, *arguments], check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              text=True, env=self.environment, timeout=COMMAND_SECONDS)
        return done.stdout

    @contextlib.contextmanager
    def running(self, *settings: str) -> Iterator[Address]:
        """Runs a Redis server without persistence."""
        with tempfile.TemporaryDirectory(prefix="shard-cache-redis-") as folder:
            log = pathlib.Path(folder) / "log"
            deadline = time.monotonic() + START_SECONDS
            while True:
                address = ("127.0.0.1", free_port())
                with log.open("w") as written:
                    process = subprocess.Popen(
                        [self.programs["redis-server"], "--port", str(address[1]), "--bind", address[0], "--dir", folder,
                         "--save", "", "--appendonly", "no", "--timeout", "900", *settings],
                        env=self.environment, cwd=folder, stdout=written, stderr=subprocess.STDOUT)
                try:
                    if answers(process, address, deadline):
                        yield address
                        return
                finally:
                    end(process)
                # Retry with another port if the port has been taken in the meantime.
                if "Address already in use" not in log.read_text():
                    raise RuntimeError(f"redis-server exited:\n{log.read_text()}")


def from_conda_forge(package: str) -> pathlib.Path:
    """Installs a package into the target directory, and returns the folder with its programs."""
    folder = TOOLS / package.replace("=", "-")
    if not (folder / "installed").exists():
        if shutil.which("micromamba") is None:
            raise AbsentError(f"{package} is not on the PATH, and micromamba is not there to install it")
        done = subprocess.run(["micromamba", "create", "--quiet", "--yes", "--prefix", folder, "-c", "conda-forge", package],
                              check=False, capture_output=True, text=True, timeout=COMMAND_SECONDS)
        if done.returncode != 0:
            raise AbsentError(f"{package} cannot be installed: {done.stderr.strip()}")
        (folder / "installed").touch()
    return folder / "bin"


def fetch(folder: pathlib.Path, names: Sequence[str], wanted: str) -> None:
    """Downloads Debian packages and unpacks them into a directory. Fails if no package file matches `wanted`."""
    if shutil.which("apt-get") is None or shutil.which("dpkg-deb") is None:
        raise AbsentError(f"{names[0]} is not installed, and this system is not Debian")
    with tempfile.TemporaryDirectory(prefix="shard-cache-redis-") as packages:
        def apt(*arguments: str) -> subprocess.CompletedProcess[str]:
            return subprocess.run(["apt-get", "-qq", *arguments], cwd=packages, check=False, capture_output=True, text=True,
                                  timeout=COMMAND_SECONDS)

        fetched = apt("download", *names)
        # The package lists may be missing or outdated.
        if fetched.returncode != 0 and os.geteuid() == 0:
            apt("update")
            fetched = apt("download", *names)
        if fetched.returncode != 0:
            raise AbsentError(f"{names[0]} is not installed and cannot be downloaded: {fetched.stderr.strip()}")
        if not list(pathlib.Path(packages).glob(wanted)):
            raise AbsentError(f"the package {names[0]} of this system does not match {wanted}")
        folder.parent.mkdir(parents=True, exist_ok=True)
        unpacked = pathlib.Path(tempfile.mkdtemp(prefix="unpacked-", dir=folder.parent))
        for package in pathlib.Path(packages).glob("*.deb"):
            subprocess.run(["dpkg-deb", "-x", package, unpacked], check=True)
        # Rename the directory, so that other processes never see an incomplete one.
        shutil.rmtree(folder, ignore_errors=True)
        unpacked.rename(folder)


@contextlib.contextmanager
def node(binary: pathlib.Path, *settings: str) -> Iterator[list[Address]]:
    """Starts one node and waits until it is ready."""
    with launcher.nodes(binary, ["--set=cluster.bootstrap_wait=0s", *PATIENT, *settings]) as [started]:
        yield [started.client()]


@contextlib.contextmanager
def cluster(binary: pathlib.Path, nodes: int) -> Iterator[list[Address]]:
    """Starts a local cluster."""
    with launcher.local_cluster(binary, nodes, *PATIENT) as started:
        yield [("127.0.0.1", ports["grpc_port"]) for ports in started.ports()]


@contextlib.contextmanager
def chosen(options: argparse.Namespace) -> Iterator[list[Address]]:
    """Starts the servers that the result of `arguments` selects: Redis, one node or a cluster."""
    if options.itself:
        with Redis().running() as address:
            yield [address]
        return
    binary = options.binary.resolve()
    with node(binary) if options.nodes == 1 else cluster(binary, options.nodes) as nodes:
        yield nodes


def answers(process: "subprocess.Popen[bytes]", address: Address, deadline: float) -> bool:
    """Waits until the Redis server responds. Returns False if it exits before."""
    while process.poll() is None:
        # If another program has taken the port, it may respond differently, or not at all.
        with contextlib.suppress(OSError, wire.ClosedError, wire.NotRespError), contextlib.closing(
                wire.Connection(address, PROBE_SECONDS)) as connection:
            if connection.call(b"PING").data == b"PONG":
                return process.poll() is None
        if time.monotonic() > deadline:
            raise RuntimeError(f"redis-server did not respond within {START_SECONDS} s")
        time.sleep(0.02)
    return False


# The results of `free_port`. Their servers may not listen yet.
GIVEN_PORTS: set[int] = set()


def free_port() -> int:
    """A port below the ephemeral ones, which the kernel could give to another socket before the server listens."""
    for port in random.sample(range(20_000, 32_000), 100):
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            if port not in GIVEN_PORTS:
                GIVEN_PORTS.add(port)
                return port
    raise OSError("no free port between 20000 and 32000")


def end(process: "subprocess.Popen[bytes] | subprocess.Popen[str]") -> None:
    if process.poll() is None:
        process.terminate()
        try:
            process.wait(timeout=60)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def interrupted(number: int, _frame: object) -> None:
    # Raise an exception, so that the started processes are stopped.
    raise SystemExit(128 + number)


def stop_on_signals() -> None:
    """Stops the started processes if this one is ended."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, interrupted)


def arguments(description: str | None) -> argparse.Namespace:
    """Parses the arguments of a program that checks clients, and stops the servers if it is ended."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=ROOT / "shard-cache", help="the shard-cache binary")
    parser.add_argument("--nodes", type=int, default=1, help="number of nodes")
    parser.add_argument("--itself", action="store_true", help="test against a real Redis, where no check may fail")
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the checks whose names match")
    stop_on_signals()
    return parser.parse_args()
