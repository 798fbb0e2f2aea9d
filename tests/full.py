#!/usr/bin/env python3
"""Runs all checks for a release, including the slow ones. Takes hours on two cores. The last line lists the checks that
passed, failed and were skipped.

    full.py            all checks
    full.py race sim   only these checks, in the given order

Each check is a target of the Makefile.
"""

import argparse
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import time

sys.dont_write_bytecode = True

import upgrade  # noqa: E402

ROOT = pathlib.Path(__file__).resolve().parent.parent
# The Makefile targets, each with the tool that it needs.
PARTS: dict[str, str | None] = {
    "verify": None,
    "external": None,
    "proto-anew": None,
    "test": None,
    "test-long": None,
    "test-profiling": None,
    "lint-features": None,
    "race": None,
    "fuzz": None,
    "timings": None,
    "upgrade": "released commits",
    "model": None,
    "sim": None,
    "sim-disks": None,
    "sim-blackouts": None,
    "sim-mutants": None,
    "soak": None,
    "pgo-fits": None,
    "cost": None,
    "bench-memory": "redis and memcached",
    "bench-hits": "redis and memcached",
    "bench-restart": None,
    "bench-large": None,
    "bench-console": None,
    "profiles": "go",
    "prometheus": None,
    "redis": None,
    "installed": None,
    "containers": "docker",
    "compose-variants": "docker",
    "deb-installed": "docker",
    "kubernetes": "micromamba",
    "power-cuts": "docker",
    "chaos-smoke": "docker",
    "chaos-scripts": "docker",
    "chaos-views": "docker",
    "chaos-pods": "docker",
    "chaos-mutants": "docker",
}


def absent(need: str | None) -> str | None:
    """Returns an error message if this tool is not available."""
    if need is None:
        return None
    if need == "released commits":
        return next(filter(None, map(upgrade.absent, upgrade.RELEASED)), None)
    if need == "redis and memcached":
        return absent("redis-server") or absent("memcached")
    if shutil.which(need) is None:
        return f"no {need}"
    if need == "docker" and subprocess.run(["docker", "info"], check=False, capture_output=True).returncode != 0:
        return "no Docker engine answers"
    return None


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"one of {', '.join(PARTS)}")
    wanted = parser.parse_args().parts or list(PARTS)
    if unknown := [part for part in wanted if part not in PARTS]:
        parser.error(f"unknown part: {', '.join(unknown)}; choose from {', '.join(PARTS)}")
    # A script's background job inherits an ignored SIGINT, but `chaos-scripts` needs this signal.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    ran: list[str] = []
    failed: list[str] = []
    skipped: list[str] = []
    for part in wanted:
        if reason := absent(PARTS[part]):
            skipped.append(f"{part} ({reason})")
            continue
        print(f"=== make {part}", flush=True)
        began = time.monotonic()
        done = subprocess.run([os.environ.get("MAKE", "make"), "--no-print-directory", part], cwd=ROOT, check=False)
        took = f"{part} ({time.monotonic() - began:.0f} s)"
        (ran if done.returncode == 0 else failed).append(took)
    left = [part for part in PARTS if part not in wanted]
    print(f"full: passed: {', '.join(ran) or 'nothing'}; failed: {', '.join(failed) or 'nothing'}; "
          f"skipped: {', '.join(skipped) or 'nothing'}" + (f"; not selected: {', '.join(left)}" if left else ""))
    return 1 if failed or not ran else 0


if __name__ == "__main__":
    sys.exit(main())
