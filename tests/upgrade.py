#!/usr/bin/env python3
"""Tests rolling upgrades and downgrades between released versions and the current one under load. No acknowledged write may
be lost. The scenarios are `upgrade` and `upgrade-kills` in chaos/README.md. Each runs without and with data directories.
tests/redis/directories.py then tests which data directories survive an upgrade or a rollback of all nodes at once.

    upgrade.py [--binary PATH] [COMMIT...]

--binary names the current binary; the default is an unoptimised build. Binaries of released commits are built once and kept
in ${XDG_CACHE_HOME:-~/.cache}/shard-cache/released-COMMIT. Exit codes: 0 passed, 1 failed, 77 skipped because this checkout
lacks a released commit, for example in a shallow clone.
"""

import argparse
import itertools
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True

import run  # noqa: E402

# The last release that rejects large values. tests/redis/upgraded.py starts from it.
WITHOUT_LARGE_VALUES = "21aaf0c591e2d96c40978d572c681c8bd69f5f66"
# The released commits. Their nodes must be compatible with the current version in one cluster.
RELEASED = [
    "93cfa4fc8c07b7d19c180589cafc191a20b1ae99",
    "2a8bb4c25156958b30f74715764b49ccb407e011",
    "956c9686b5254a45dffad9d9025b484fb5818c73",
    "a5552cca0e5b00d11bd0e33baf159498270b1c29",
    "29d8a8016c485d3c0ab13ce5b0cb86c8055a63b1",
    # The node of 18e3300f has the same code.
    "b49e63aaaa2698498acf5c896e0698205f66ce10",
    "21aaf0c591e2d96c40978d572c681c8bd69f5f66",
    # The node of 7eb42f2f has the same code.
    "66ba8b4d8a29597dae9f2175e1071377e2ac2b14",
    # 1.0.0
    "83d06a5db9b9113eed2db00a626f2e01cd3b9a42",
]
# The releases that tests/redis/directories.py tests, and their log formats.
LOG_FORMATS = {
    WITHOUT_LARGE_VALUES: 1,
    "66ba8b4d8a29597dae9f2175e1071377e2ac2b14": 4,
    "83d06a5db9b9113eed2db00a626f2e01cd3b9a42": 5,
}
SCENARIOS = ["upgrade", "upgrade-kills"]
# A low load and long timeouts, because the nodes are unoptimised and the machine may be busy.
LOAD = ["--rate=100", "--writers=8", "--min-acked=2000", "--min-during=0.1", "--timeout=5s", "--settle=5m"]
CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache") / "shard-cache"
SKIPPED = 77


def absent(commit: str) -> str | None:
    """Returns an error message if the binary of this commit does not exist and cannot be built."""
    if binary_path(commit).exists():
        return None
    found = subprocess.run(["git", "cat-file", "-e", f"{commit}^{{commit}}"], cwd=run.ROOT, check=False, capture_output=True)
    return None if found.returncode == 0 else f"this checkout has no commit {commit[:7]}: git fetch --unshallow"


def binary_path(commit: str) -> pathlib.Path:
    """The path of the binary of a released commit."""
    return CACHE / f"released-{commit}" / "shard-cache"


def build_missing(commits: list[str]) -> None:
    """Builds the binaries that do not exist. They share a target directory, so that dependencies are compiled once."""
    CACHE.mkdir(parents=True, exist_ok=True)
    # On the same file system as the binaries, so that the move is an atomic rename.
    with tempfile.TemporaryDirectory(dir=CACHE, prefix="build-") as target:
        environment = {**os.environ, "CARGO_TARGET_DIR": target, "CARGO_INCREMENTAL": "0",
                       "CARGO_PROFILE_DEV_DEBUG": "false"}
        for commit in commits:
            binary = binary_path(commit)
            if binary.exists():
                continue
            print(f"compiling the node of {commit[:7]}, which takes minutes the first time", flush=True)
            with tempfile.TemporaryDirectory(dir=CACHE, prefix="sources-") as sources:
                archive = subprocess.run(["git", "archive", commit], cwd=run.ROOT, check=True, stdout=subprocess.PIPE)
                # -m gives the files the current time. Otherwise Cargo would reuse the crates of the previous commit.
                subprocess.run(["tar", "-x", "-m", "-C", sources], input=archive.stdout, check=True)
                subprocess.run([run.CARGO, "build", "--locked", "--package", "shard-cache", "--bin", "shard-cache"],
                               cwd=sources, env=environment, check=True)
            binary.parent.mkdir(exist_ok=True)
            shutil.move(f"{target}/debug/shard-cache", binary)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, help="the current binary")
    parser.add_argument("commits", nargs="*", metavar="COMMIT", help=f"one of {', '.join(RELEASED)}")
    arguments = parser.parse_args()
    if unknown := [commit for commit in arguments.commits if commit not in RELEASED]:
        parser.error(f"not a released commit: {', '.join(unknown)}")
    wanted = {commit: absent(commit) for commit in arguments.commits or RELEASED}
    for commit, reason in wanted.items():
        if reason:
            print(f"upgrade from {commit[:7]}: SKIPPED, {reason}", flush=True)
    available = [commit for commit, reason in wanted.items() if not reason]
    if available:
        programs = ["--bin", "shard-cache", "--bin", "shard-cache-chaos"]
        subprocess.run([run.CARGO, "build", *run.BUILD, *programs], cwd=run.ROOT, check=True)
        build_missing(available)
    failed = False
    for commit, options in itertools.product(available, ([], ["--data-dirs"])):
        command = [run.binary("shard-cache-chaos"), "processes", *SCENARIOS, *LOAD, *options,
                   "--released", binary_path(commit), "--binary", arguments.binary or run.binary()]
        code = subprocess.run(command, check=False).returncode
        result = f"FAILED, exit code {code}" if code else "passed"
        print(f"upgrade from {commit[:7]} and back{' with data directories' if options else ''}: {result}", flush=True)
        failed |= code != 0
    if WITHOUT_LARGE_VALUES in available:
        binaries = [binary_path(WITHOUT_LARGE_VALUES), arguments.binary or run.binary()]
        failed |= subprocess.run([run.ROOT / "tests" / "redis" / "upgraded.py", *binaries], check=False).returncode != 0
    for commit in filter(LOG_FORMATS.__contains__, available):
        print(f"data directories of {commit[:7]}:", flush=True)
        command = [run.ROOT / "tests" / "redis" / "directories.py", f"--log-format={LOG_FORMATS[commit]}",
                   binary_path(commit), arguments.binary or run.binary()]
        failed |= subprocess.run(command, check=False).returncode != 0
    if failed:
        return 1
    return 0 if len(available) == len(wanted) else SKIPPED


if __name__ == "__main__":
    sys.exit(main())
