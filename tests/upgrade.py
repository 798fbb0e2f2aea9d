#!/usr/bin/env python3
"""Tests a rolling upgrade from the last release, and a downgrade to it, under load. No acknowledged write, update or
transaction may be lost or applied twice. The scenarios are `upgrade` and `upgrade-kills` in chaos/README.md. Each runs
without and with data directories. tests/redis/directories.py tests an upgrade and a rollback of all nodes at once.

The default binaries are unoptimised builds. That of the release is built once, and kept in
${XDG_CACHE_HOME:-~/.cache}/shard-cache/released-COMMIT. Exit codes: 0 passed, 1 failed, 77 skipped because this checkout
lacks the released commit, for example in a shallow clone.
"""

import argparse
import concurrent.futures
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True

import run  # noqa: E402

# The commit of 1.0.0, the oldest release that works in one cluster with the current version.
RELEASED = "83d06a5db9b9113eed2db00a626f2e01cd3b9a42"
SCENARIOS = ["upgrade", "upgrade-kills"]
# A low load and long timeouts, because the nodes are unoptimised and the machine may be busy.
LOAD = ["--rate=100", "--writers=8", "--min-acked=2000", "--min-during=0.1", "--timeout=5s", "--settle=5m"]
CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache") / "shard-cache"
RELEASED_BINARY = CACHE / f"released-{RELEASED}" / "shard-cache"
SKIPPED = 77
Command = list[str | pathlib.Path]


def absent() -> str | None:
    """Returns an error message if the binary of the release does not exist and cannot be built."""
    if RELEASED_BINARY.exists():
        return None
    found = subprocess.run(["git", "cat-file", "-e", f"{RELEASED}^{{commit}}"], cwd=run.ROOT, check=False,
                           capture_output=True)
    return None if found.returncode == 0 else f"this checkout has no commit {RELEASED[:7]}: git fetch --unshallow"


def build_released() -> None:
    print(f"compiling the node of {RELEASED[:7]}, which takes minutes", flush=True)
    RELEASED_BINARY.parent.mkdir(parents=True, exist_ok=True)
    # On the same file system as the binary, so that the move is an atomic rename.
    with tempfile.TemporaryDirectory(dir=CACHE, prefix="build-") as sources:
        environment = {**os.environ, "CARGO_TARGET_DIR": f"{sources}/target", "CARGO_INCREMENTAL": "0",
                       "CARGO_PROFILE_DEV_DEBUG": "false"}
        archive = subprocess.run(["git", "archive", RELEASED], cwd=run.ROOT, check=True, stdout=subprocess.PIPE)
        subprocess.run(["tar", "-x", "-C", sources], input=archive.stdout, check=True)
        subprocess.run([run.CARGO, "build", "--locked", "--package", "shard-cache", "--bin", "shard-cache"],
                       cwd=sources, env=environment, check=True)
        shutil.move(f"{sources}/target/debug/shard-cache", RELEASED_BINARY)


def parts(released: pathlib.Path, binary: pathlib.Path, chaos: pathlib.Path) -> dict[str, Command]:
    """The commands by their names, the longest first."""
    found: dict[str, Command] = {"directories": [run.ROOT / "tests" / "redis" / "directories.py", released, binary]}
    for options in (["--data-dirs"], []):
        for scenario in SCENARIOS:
            found[" ".join([scenario, *options])] = [chaos, "processes", scenario, *LOAD, *options,
                                                     "--released", released, "--binary", binary]
    return found


def passes(name: str, command: Command) -> bool:
    """Runs a part, and prints its output when it has ended."""
    print(f"{name}: started", flush=True)
    began = time.monotonic()
    done = subprocess.run(command, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    result = f"FAILED with exit code {done.returncode}" if done.returncode else "passed"
    print(f"{done.stdout}{name}: {result} after {time.monotonic() - began:.0f} s\n", flush=True)
    return done.returncode == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, help="the current binary")
    parser.add_argument("--released", type=pathlib.Path, help="the binary of the release")
    parser.add_argument("--chaos", type=pathlib.Path, help="the binary shard-cache-chaos")
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the parts whose names match")
    parser.add_argument("--jobs", type=int, default=max(1, (os.cpu_count() or 1) // 2), metavar="N",
                        help="parts that run concurrently (default: half of the cores)")
    given = parser.parse_args()
    if not given.released and (reason := absent()):
        print(f"skipped: {reason}", file=sys.stderr)
        return SKIPPED
    if not (given.binary and given.chaos):
        programs = ["--bin", "shard-cache", "--bin", "shard-cache-chaos"]
        subprocess.run([run.CARGO, "build", *run.BUILD, *programs], cwd=run.ROOT, check=True)
    if not (given.released or RELEASED_BINARY.exists()):
        build_released()
    binaries = (given.released or RELEASED_BINARY, given.binary or run.binary(),
                given.chaos or run.binary("shard-cache-chaos"))
    commands = parts(*(pathlib.Path(it).resolve() for it in binaries))
    names = [name for name in commands if re.search(given.only, name)]
    if not names:
        parser.error(f"--only matches none of: {', '.join(commands)}")
    with concurrent.futures.ThreadPoolExecutor(given.jobs) as pool:
        results = {name: pool.submit(passes, name, commands[name]) for name in names}
    failed = [name for name in names if not results[name].result()]
    print(f"failed: {', '.join(failed)}" if failed else f"passed: {', '.join(names)}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
