#!/usr/bin/env python3
"""Tests the Debian package in dist/ in a container with a clean Debian and systemd: installs, starts, stops, upgrades,
removes and purges it.

    packages.py

Needs root, a Docker engine on this machine, and mmdebstrap to create the image from a Debian mirror. Exit codes: 0 passed,
1 failed, 77 skipped because one of them is missing. Prints one line per check, then "N passed, M failed".
"""

import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent
IMAGE = "shard-cache-test-debian:bookworm"
MIRROR = "http://deb.debian.org/debian"
SKIPPED = 77
START_SECONDS = 120
# The maximum exposure level of `systemd-analyze security`, which ranges from 0 (fully sandboxed) to 10 (unrestricted).
EXPOSURE_MAX = 2.0


def absent() -> str | None:
    """Returns an error message if a requirement is missing."""
    if os.geteuid() != 0:
        return "this needs root"
    missing = [tool for tool in ("docker", "dpkg-deb", "mmdebstrap") if shutil.which(tool) is None]
    return f"{missing[0]} is missing" if missing else None


def make_image() -> None:
    """Creates the image, a Debian with systemd, unless it exists."""
    if subprocess.run(["docker", "image", "inspect", IMAGE], check=False, capture_output=True).returncode == 0:
        return
    print("creating the Debian image, which takes minutes", flush=True)
    with tempfile.TemporaryDirectory(prefix="shard-cache-debian-") as folder:
        archive = pathlib.Path(folder) / "debian.tar"
        packages = "--include=systemd,systemd-sysv,curl"
        subprocess.run(["mmdebstrap", "--quiet", "--variant=minbase", packages, "bookworm", archive, MIRROR], check=True)
        subprocess.run(["docker", "import", archive, IMAGE], check=True, stdout=subprocess.DEVNULL)


def next_release(package: pathlib.Path, folder: pathlib.Path) -> pathlib.Path:
    """Copies the package with a higher version."""
    subprocess.run(["dpkg-deb", "--raw-extract", package, folder / "next"], check=True)
    control = folder / "next" / "DEBIAN" / "control"
    control.write_text(re.sub(r"^Version: .*$", r"\g<0>+next", control.read_text(), flags=re.MULTILINE))
    later = folder / "later.deb"
    subprocess.run(["dpkg-deb", "--root-owner-group", "--build", folder / "next", later], check=True,
                   stdout=subprocess.DEVNULL)
    return later


class Debian:
    """A running container."""

    def __init__(self) -> None:
        self.name = f"shard-cache-packages-{os.getpid()}"

    def __enter__(self) -> "Debian":
        # systemd needs write access to its cgroups.
        rights = ["--cap-add=SYS_ADMIN", "--security-opt=seccomp=unconfined", "--security-opt=apparmor=unconfined"]
        cgroups = ["--cgroupns=host", "--volume=/sys/fs/cgroup:/sys/fs/cgroup:rw"]
        folders = ["--tmpfs=/run", "--tmpfs=/run/lock", "--tmpfs=/tmp"]
        subprocess.run(["docker", "run", "--detach", "--name", self.name, "--env=container=docker", *folders, *rights,
                        *cgroups, IMAGE, "/sbin/init"], check=True, stdout=subprocess.DEVNULL)
        self.until("systemctl is-system-running | grep -E 'running|degraded'")
        return self

    def __exit__(self, *_: object) -> None:
        subprocess.run(["docker", "rm", "--force", self.name], check=False, stdout=subprocess.DEVNULL)

    def copy(self, file: pathlib.Path) -> str:
        """Copies a file into the container. Returns its path there."""
        subprocess.run(["docker", "cp", "--quiet", file, f"{self.name}:/root/{file.name}"], check=True)
        return f"/root/{file.name}"

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        """Runs a shell command in the container."""
        inside = ["docker", "exec", self.name, "sh", "-c", command]
        return subprocess.run(inside, check=False, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def until(self, command: str) -> None:
        """Waits until a command succeeds."""
        deadline = time.monotonic() + START_SECONDS
        while (done := self.run(command)).returncode != 0:
            if time.monotonic() > deadline:
                raise RuntimeError(f"{command} still fails after {START_SECONDS} s: {done.stdout}")
            time.sleep(0.5)


class Checks:
    """Runs checks in a container and counts the results."""

    def __init__(self, debian: Debian) -> None:
        self.debian = debian
        self.passed = self.failed = 0

    def __call__(self, what: str, command: str, expected: str = "") -> None:
        """Checks that a command succeeds and that its output matches the pattern `expected`."""
        done = self.debian.run(command)
        if done.returncode == 0 and re.search(expected, done.stdout):
            self.passed += 1
            print(f"ok: {what}", flush=True)
        else:
            self.failed += 1
            print(f"FAILED: {what}: `{command}` exited with {done.returncode}: {done.stdout}", flush=True)


def main() -> int:
    if reason := absent():
        print(f"packages: SKIPPED: {reason}", file=sys.stderr)
        return SKIPPED
    [package] = (ROOT / "dist").glob("*.deb")
    make_image()
    with tempfile.TemporaryDirectory(prefix="shard-cache-packages-") as folder, Debian() as debian:
        check = Checks(debian)
        first, later = debian.copy(package), debian.copy(next_release(package, pathlib.Path(folder)))
        active = "systemctl is-active shard-cache"
        ready = "curl -fs --retry 60 --retry-delay 1 --retry-all-errors http://localhost:8081/readyz"
        check("the package installs without further dependencies", f"dpkg --install {first}")
        check("the service is active", active)
        check("the node serves requests", f"{ready} && shard-cache set k v && shard-cache get k", r"v")
        check("the node runs as the user shard-cache", "stat -c %U /proc/$(pidof shard-cache)", "^shard-cache")
        judged = f"awk '/Overall/ {{ print; exit !($7 <= {EXPOSURE_MAX}) }}'"
        check(f"its exposure is at most {EXPOSURE_MAX}",
              f"systemd-analyze security --no-pager shard-cache | {judged}", r"\d")
        check("the configuration is valid", "shard-cache config check /etc/shard-cache/config.yaml")
        for file in ("man/man1/shard-cache.1.gz", "man/man1/shard-cache-serve.1.gz",
                     "bash-completion/completions/shard-cache", "zsh/vendor-completions/_shard-cache",
                     "fish/vendor_completions.d/shard-cache.fish"):
            check(f"{file} exists", f"test -s /usr/share/{file}")
        check("the service reloads its configuration", f"systemctl reload shard-cache && {active}")
        check("the service rejects an invalid configuration and stays active",
            "cp /etc/shard-cache/config.yaml /root/sound.yaml && "
            f"echo 'cach: 1' >> /etc/shard-cache/config.yaml && ! systemctl reload shard-cache && {active}")
        check("... and logs the error to the journal", "journalctl -u shard-cache -p err --no-pager",
            "unknown key `cach`")
        check("... and reloads the corrected configuration",
            "cat /root/sound.yaml > /etc/shard-cache/config.yaml && systemctl reload shard-cache")
        check("the service stops gracefully",
            "systemctl stop shard-cache && systemctl show -P ExecMainStatus shard-cache", r"^0\n")
        check("the service starts again", f"systemctl start shard-cache && {ready}")
        check("the service accepts a data directory",
              "echo SHARD_CACHE_DATA_DIR=/var/lib/shard-cache >> /etc/default/shard-cache && "
              f"systemctl restart shard-cache && {ready} && shard-cache set kept across-restarts")
        check("... and keeps its data across a restart",
              f"systemctl restart shard-cache && {ready} && shard-cache get kept", "across-restarts")
        check("the configuration can be edited", "echo '# mine' >> /etc/shard-cache/config.yaml")
        check("the package upgrades", f"dpkg --install {later} && {ready} && {active}")
        check("... to the new version", "dpkg-query -W -f '${Version}' shard-cache", "next")
        check("... and keeps the edited configuration", "tail -n 1 /etc/shard-cache/config.yaml", "# mine")
        check("removing the package stops the service", f"dpkg --remove shard-cache && ! pidof shard-cache && ! {active}")
        check("... and keeps the configuration", "test -e /etc/shard-cache/config.yaml")
        check("the package can be purged", "dpkg --purge shard-cache")
        check("... and leaves no files behind", "! find / -xdev -name '*shard-cache*' -not -path '/root/*' | grep .")
        check("the package can be installed again", f"dpkg --install {later} && {ready}")
    print(f"{check.passed} passed, {check.failed} failed")
    return 1 if check.failed else 0


if __name__ == "__main__":
    sys.exit(main())
