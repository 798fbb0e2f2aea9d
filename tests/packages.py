#!/usr/bin/env python3
"""Tests the packages in dist/ with the commands of docs/deploy.md, in containers with systemd.

    packages.py

- Installs, upgrades, removes and purges the Debian package on a clean Debian.
- Installs the tarball on a system like Fedora: it has another C library, which resolves names with an NSS module.
- Starts a cluster on three such machines.

Needs root, a Docker engine on this machine, and mmdebstrap to create the images from a Debian mirror. Exit codes: 0 passed,
1 failed, 77 skipped because one of them is missing. Prints one line per check, then "N passed, M failed".
"""

import functools
import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

sys.dont_write_bytecode = True

from machines import ROOT, SKIPPED, Checks, Machine, absent, debian_image, docker, documented, machine  # noqa: E402

SYSTEMD = ["systemd", "systemd-sysv", "curl"]
# The maximum exposure level of `systemd-analyze security`, which ranges from 0 (fully sandboxed) to 10 (unrestricted).
EXPOSURE_MAX = 2.0
ACTIVE = "systemctl is-active shard-cache"
READY = "curl -fs --retry 60 --retry-delay 1 --retry-all-errors http://localhost:8081/readyz"
FEDORA_HOSTS = "sed -i 's/^hosts:.*/hosts: files dns myhostname/' /etc/nsswitch.conf"


def next_release(package: pathlib.Path, folder: pathlib.Path) -> pathlib.Path:
    """Copies the package with a higher version."""
    subprocess.run(["dpkg-deb", "--raw-extract", package, folder / "next"], check=True)
    control = folder / "next" / "DEBIAN" / "control"
    control.write_text(re.sub(r"^Version: .*$", r"\g<0>+next", control.read_text(), flags=re.MULTILINE))
    later = folder / "later.deb"
    subprocess.run(["dpkg-deb", "--root-owner-group", "--build", folder / "next", later], check=True,
                   stdout=subprocess.DEVNULL)
    return later


@contextmanager
def booted(name: str, image: str) -> Iterator[Machine]:
    """A machine without a network on which systemd runs."""
    rights = ["--cap-add=SYS_ADMIN", "--security-opt=seccomp=unconfined", "--security-opt=apparmor=unconfined"]
    folders = ["--tmpfs=/run", "--tmpfs=/run/lock", "--tmpfs=/tmp"]
    # systemd needs write access to the cgroups of the container.
    init = ["sh", "-c", "umount -R /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup && exec /sbin/init"]
    options = ["--network=none", "--cgroupns=private", "--env=container=docker", *rights, *folders]
    with machine(name, image, options, init) as it:
        it.until("systemctl is-system-running | grep -E 'running|degraded'")
        yield it


def check_service(checks: Checks, on: Machine) -> None:
    check = functools.partial(checks, on)
    check("the service is active", ACTIVE)
    check("the node serves requests", f"{READY} && shard-cache set k some-value && shard-cache get k", "some-value")
    check("the node runs as the user shard-cache", "stat -c %U /proc/$(pidof shard-cache)", "^shard-cache")
    judged = f"awk '/Overall/ {{ print; exit !($7 <= {EXPOSURE_MAX}) }}'"
    check(f"its exposure is at most {EXPOSURE_MAX}", f"systemd-analyze security --no-pager shard-cache | {judged}", r"\d")
    check("the configuration is valid", "shard-cache config check /etc/shard-cache/config.yaml")
    check("the runbook shows the log", documented("runbooks.md", "RestartLoop")[0], r"shard-cache\[\d+\]")
    check("the service rejects an invalid configuration and stays active",
          "cp /etc/shard-cache/config.yaml sound.yaml && "
          f"echo 'cach: 1' >> /etc/shard-cache/config.yaml && ! systemctl reload shard-cache && {ACTIVE}")
    check("... and logs the error to the journal", "journalctl -u shard-cache -p err --no-pager", "unknown key `cach`")
    on.prepare("cat sound.yaml > /etc/shard-cache/config.yaml")
    check("the service reloads and stops", documented("deploy.md", "The service")[0], "active \\(running\\)")
    check("... gracefully", f"! {ACTIVE} --quiet && systemctl show -P ExecMainStatus shard-cache", r"^0\n")
    check("the service starts again", f"systemctl start shard-cache && {READY}")
    check("the service accepts a data directory",
          "echo SHARD_CACHE_DATA_DIR=/var/lib/shard-cache >> /etc/default/shard-cache && "
          f"systemctl restart shard-cache && {READY} && shard-cache set kept across-restarts")
    check("... and keeps its data across a restart",
          f"systemctl restart shard-cache && {READY} && shard-cache get kept", "across-restarts")


def check_debian_package(checks: Checks, package: pathlib.Path) -> None:
    image = debian_image("systemd", "bookworm", SYSTEMD)
    with tempfile.TemporaryDirectory(prefix="shard-cache-packages-") as folder, booted("debian", image) as debian:
        check = functools.partial(checks, debian)
        debian.copy(package)
        debian.copy(next_release(package, pathlib.Path(folder)))
        check("the package installs without further dependencies", install_commands(0, package))
        for file in ("man/man1/shard-cache.1.gz", "man/man1/shard-cache-serve.1.gz",
                     "bash-completion/completions/shard-cache", "zsh/vendor-completions/_shard-cache",
                     "fish/vendor_completions.d/shard-cache.fish"):
            check(f"{file} exists", f"test -s /usr/share/{file}")
        check_service(checks, debian)
        debian.prepare("echo '# mine' >> /etc/shard-cache/config.yaml")
        check("the package upgrades", f"apt install ./later.deb && {READY} && {ACTIVE}")
        check("... to the new version", "dpkg-query -W -f '${Version}' shard-cache", "next")
        check("... and keeps the edited configuration", "tail -n 1 /etc/shard-cache/config.yaml", "# mine")
        check("... and the data", "shard-cache get kept", "across-restarts")
        check("removing the package stops the service", f"dpkg --remove shard-cache && ! pidof shard-cache && ! {ACTIVE}")
        check("... and keeps the configuration", "test -e /etc/shard-cache/config.yaml")
        debian.prepare("rm /etc/default/shard-cache")
        check("the package can be purged", "dpkg --purge shard-cache")
        check("... and leaves no files behind", "! find / -xdev -name '*shard-cache*' -not -path '/root/*' | grep .")
        check("the package can be installed again", f"dpkg --install later.deb && {READY}")


def install_commands(number: int, package: pathlib.Path) -> str:
    """The manual's commands for a package, for the architecture of this machine."""
    commands = documented("deploy.md", "systemd service and packages")[number]
    architecture = package.stem.rpartition("_")[2]
    return commands.replace("x86_64", os.uname().machine).replace("amd64", architecture)


def check_tarball(checks: Checks, image: str, tarball: pathlib.Path) -> None:
    with booted("other", image) as other:
        other.prepare(FEDORA_HOSTS)
        other.copy(tarball)
        checks(other, "the tarball installs", install_commands(1, tarball))
        check_service(checks, other)


def check_several_machines(checks: Checks, image: str, tarball: pathlib.Path) -> None:
    create_secret, serve, await_health = documented("deploy.md", "Several machines")
    network = f"shard-cache-test-{os.getpid()}"
    with ExitStack() as stack:
        docker("network", "create", "--internal", network)
        stack.callback(docker, "network", "rm", network)
        machines: list[Machine] = []
        # The first node starts before the names of the other seeds exist.
        for name in ("node1", "node2", "node3"):
            options = [f"--network={network}", f"--network-alias={name}", "--init"]
            new = stack.enter_context(machine(name, image, options, ["sleep", "infinity"]))
            machines.append(new)
            new.copy(tarball)
            new.prepare(f"{FEDORA_HOSTS}; tar -xzf {tarball.name} --strip-components=1")
            if new is machines[0]:
                checks(new, "the first machine creates the secret and the users", create_secret)
            else:
                for file in ("cluster.secret", "users.yaml", "app.token"):
                    new.prepare(f"echo {shlex.quote(machines[0].run(f'cat {file}').stdout.rstrip())} > {file}")
            new.start("node", serve.replace("--node-name=node1", f"--node-name={name}"))
        machines[0].until("./shard-cache cluster status --token-file operator.token | grep ' 3 up'")
        checks(machines[0], "three machines form a healthy cluster", await_health)
        checks(machines[0], "one machine writes", "./shard-cache set k some-value --consistency all --token-file app.token")
        checks(machines[2], "another one reads", "./shard-cache get k --token-file app.token", "some-value")
        checks(machines[2], "a client without a token is rejected", "! ./shard-cache get k")


def main() -> int:
    if reason := absent("dpkg-deb"):
        print(f"packages: SKIPPED: {reason}", file=sys.stderr)
        return SKIPPED
    [package], [tarball] = (ROOT / "dist").glob("*.deb"), (ROOT / "dist").glob("*.tar.gz")
    checks = Checks()
    check_debian_package(checks, package)
    other = debian_image("systemd", "trixie", [*SYSTEMD, "libnss-myhostname"])
    check_tarball(checks, other, tarball)
    check_several_machines(checks, other, tarball)
    return checks.conclude()


if __name__ == "__main__":
    sys.exit(main())
