"""Containers that stand for the machines of a user, and the commands that the manual tells the user to run on them."""

import os
import pathlib
import re
import shutil
import subprocess
import tempfile
import textwrap
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Protocol

ROOT = pathlib.Path(__file__).resolve().parent.parent
MIRROR = "http://deb.debian.org/debian"
SKIPPED = 77
# Limits a command, and the wait for a condition. Long enough for a busy machine.
TIMEOUT_SECONDS = 600


def absent(*tools: str) -> str | None:
    """Returns an error message if root, or a tool that containers or the caller need, is missing."""
    if os.geteuid() != 0:
        return "this needs root"
    missing = [tool for tool in ("docker", "mmdebstrap", *tools) if shutil.which(tool) is None]
    return f"{missing[0]} is missing" if missing else None


def documented(page: str, heading: str) -> list[str]:
    """The `sh` blocks between a heading of the manual and the next heading."""
    section = re.split(r"^##+ ", (ROOT / "docs" / page).read_text(), flags=re.MULTILINE)
    [text] = [it for it in section if it.startswith(f"{heading}\n")]
    blocks = re.findall(r"^ *```sh\n(.*?)^ *```$", text, re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(block) for block in blocks]


def docker(*arguments: str | pathlib.Path) -> None:
    subprocess.run(["docker", *arguments], check=True, stdout=subprocess.DEVNULL)


def debian_image(purpose: str, release: str, packages: Sequence[str]) -> str:
    """Creates the image of a minimal Debian with these packages, unless it exists. Returns its name."""
    image = f"shard-cache-test-{purpose}:{release}"
    if subprocess.run(["docker", "image", "inspect", image], check=False, capture_output=True).returncode != 0:
        print(f"creating {image}, which takes minutes", flush=True)
        with tempfile.TemporaryDirectory(prefix="shard-cache-debian-") as folder:
            archive = pathlib.Path(folder) / "debian.tar"
            subprocess.run(["mmdebstrap", "--quiet", "--variant=minbase", f"--include={','.join(packages)}", release,
                            archive, MIRROR], check=True)
            docker("import", archive, image)
    return image


class Machine:
    """A running container. Commands run as root in /root."""

    def __init__(self, container: str) -> None:
        self.container = container

    def copy(self, file: pathlib.Path) -> None:
        docker("cp", "--quiet", file, f"{self.container}:/root/{file.name}")

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        """Runs shell commands until one fails."""
        inside = ["docker", "exec", "--workdir=/root", self.container, "timeout", str(TIMEOUT_SECONDS), "sh", "-ec", script]
        return subprocess.run(inside, check=False, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def prepare(self, script: str) -> None:
        """Runs commands that are not the subject of the test."""
        if (done := self.run(script)).returncode != 0:
            raise RuntimeError(f"`{script}` exited with {done.returncode}: {done.stdout}")

    def start(self, name: str, command: str) -> None:
        """Runs a command in the background, with its output in NAME.log."""
        docker("exec", "--detach", "--workdir=/root", self.container, "sh", "-c", f"exec >{name}.log 2>&1; {command}")

    def until(self, command: str) -> None:
        """Waits until a command succeeds."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (done := self.run(command)).returncode != 0:
            if time.monotonic() > deadline:
                raise RuntimeError(f"`{command}` still fails after {TIMEOUT_SECONDS} s: {done.stdout}")
            time.sleep(0.5)


@contextmanager
def machine(name: str, image: str, options: Sequence[str], command: Sequence[str]) -> Iterator[Machine]:
    """Runs a container with the host name `name`, and removes it afterwards."""
    container = f"shard-cache-test-{os.getpid()}-{name}"
    try:
        docker("run", "--detach", f"--name={container}", f"--hostname={name}", *options, image, *command)
        yield Machine(container)
    finally:
        subprocess.run(["docker", "rm", "--force", "--volumes", container], check=False, stdout=subprocess.DEVNULL)


class Shell(Protocol):
    """A place in which commands run."""

    def run(self, script: str) -> subprocess.CompletedProcess[str]: ...


class Checks:
    """Runs checks and counts the results."""

    def __init__(self) -> None:
        self.passed = self.failed = 0

    def __call__(self, on: Shell, what: str, script: str, expected: str = "") -> None:
        """Checks that commands succeed and that their output matches the pattern `expected`."""
        done = on.run(script)
        if done.returncode == 0 and re.search(expected, done.stdout):
            self.passed += 1
            print(f"ok: {what}", flush=True)
        else:
            self.failed += 1
            print(f"FAILED: {what}: `{script}` exited with {done.returncode}: {done.stdout}", flush=True)

    def conclude(self) -> int:
        """Prints the counts. Returns the exit code."""
        print(f"{self.passed} passed, {self.failed} failed")
        return 1 if self.failed else 0
