"""What the programs beside this one have in common: nodes on loopback, loads at them, and how they end."""

import argparse
import contextlib
import json
import pathlib
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator

ROOT = pathlib.Path(__file__).resolve().parent.parent
# Exit code of `shard-cache bench` when a bound of --fail-if is broken.
BOUND_BROKEN = 8


def parser(description: str | None) -> argparse.ArgumentParser:
    """One that knows --binary."""
    made = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    made.add_argument("--binary", default=str(ROOT / "shard-cache"))
    return made


def exit_code(measure: Callable[[], bool]) -> int:
    """0 when what was measured is as it should be, 1 when it is not, 2 when nothing could be measured."""
    try:
        return 0 if measure() else 1
    except subprocess.CalledProcessError as error:
        print(f"error: {error}: {error.stderr or ''}", file=sys.stderr)
    except (OSError, subprocess.SubprocessError, ValueError, KeyError, ZeroDivisionError) as error:
        print(f"error: {error!r}", file=sys.stderr)
    return 2


def main(description: str | None, measure: Callable[..., bool], **numbers: float) -> int:
    """The exit code of `measure`, which gets --binary and a flag for each of these numbers. They are the defaults."""
    flags = parser(description)
    for name, default in numbers.items():
        flags.add_argument(f"--{name.replace('_', '-')}", type=type(default), default=default)
    given = vars(flags.parse_args())
    return exit_code(lambda: measure(**given))


def parse_with_packages(flags: argparse.ArgumentParser) -> argparse.Namespace:
    """Parses the flags in the environment of the tests, which has grpcio: starts the program again there."""
    flags.add_argument("--own-python", action="store_true", help=argparse.SUPPRESS)
    arguments = flags.parse_args()
    if not arguments.own_python:
        sys.path.insert(0, str(ROOT / "tests"))
        import run
        sys.exit(subprocess.run([run.python_with_packages(), sys.argv[0], "--own-python", *sys.argv[1:]], check=False).returncode)
    return arguments


def is_ready(address: str) -> bool:
    try:
        with urllib.request.urlopen(f"http://{address}/readyz", timeout=2) as answer:
            return bool(answer.status == 200)
    except OSError:
        return False


def become_ready(addresses: list[str], seconds: int) -> bool:
    """Waits until all nodes with these HTTP addresses are ready. False if that takes longer than `seconds`."""
    ends = time.monotonic() + seconds
    while not all(map(is_ready, addresses)):
        if time.monotonic() > ends:
            return False
        time.sleep(0.2)
    return True


@contextlib.contextmanager
def local_nodes(binary: str, directory: str, *settings: str, count: int = 3,
                data_dir: str | None = None) -> Iterator[list[dict]]:
    """What `local status` says of nodes that remember themselves in this directory. `settings` are of the form FIELD=VALUE.
    They are ended by leaving the `with`."""
    def local(verb: str, *more: str) -> list[str]:
        return [binary, "local", verb, "--dir", directory, *more]

    flags = [f"--set={setting}" for setting in settings]
    own = ["--data-dir", data_dir] if data_dir else []
    subprocess.run(local("up", "-n", str(count), "--ports", "auto", *own, "--", *flags), check=True, stdout=subprocess.DEVNULL)
    try:
        status = subprocess.run(local("status", "-o", "json"), check=True, capture_output=True, text=True).stdout
        yield json.loads(status)
    except subprocess.CalledProcessError:
        for log in sorted(pathlib.Path(directory).glob("*.log")):
            print(f"{log.name}: {log.read_text(errors='replace')[-2000:]}", file=sys.stderr)
        raise
    finally:
        subprocess.run(local("down"), stdout=subprocess.DEVNULL, check=False)


def endpoints(nodes: list[dict]) -> list[str]:
    """The flags by which a command is told of them."""
    return [word for node in nodes for word in ("--endpoint", f"localhost:{node['grpc_port']}")]


def bench(binary: str, nodes: list[dict], *words: str) -> dict:
    """The report of a load. Its `broken` says which bounds of --fail-if it did not keep."""
    done = subprocess.run([binary, "bench", *words, "-o", "json", *endpoints(nodes)], check=False, capture_output=True,
                          text=True)
    if done.returncode not in (0, BOUND_BROKEN):
        raise subprocess.CalledProcessError(done.returncode, done.args, stderr=done.stderr)
    return json.loads(done.stdout) | {"broken": done.stderr.strip() if done.returncode else ""}


def measure(binary: str, nodes: list[dict], shape: str, seconds: int) -> tuple[float, int]:
    """Microseconds of CPU per operation, and how many operations there were."""
    told = bench(binary, nodes, shape, "--connections", "6", "--concurrency", "64", "--warm-up", "0s",
                 "--duration", f"{seconds}s", "--load", "false")
    return told["cpu"]["server_us_per_op"], told["all"]["ok"]
