#!/usr/bin/env python3
"""Runs the checks of a release, which takes hours on two cores. Each part is a target of the Makefile. The last line lists
the parts that passed, failed and were skipped.

    full.py             all checks of correctness
    full.py --measure   all checks of speed and memory
    full.py race sim    only these parts, in the given order

Results are recorded in target/results, with a hash of their inputs: the files of the checkout, the compiler, and the
variables of make. If these are unchanged, a part that has passed does not run again. Neither does a measurement that has
failed, because repeating only those would select lucky runs.
"""

import argparse
import dataclasses
import hashlib
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import time

sys.dont_write_bytecode = True

import upgrade  # noqa: E402

ROOT = pathlib.Path(__file__).resolve().parent.parent
RESULTS = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "results"
MAKE = [os.environ.get("MAKE", "make"), "--no-print-directory", "NODE_BUILD=build"]
# Variables that select parts, and do not change their results.
SELECTORS = {"PARTS", "ANEW", "SKIP_MARKER"}


@dataclasses.dataclass(frozen=True)
class Part:
    """What a target needs besides the code."""

    tool: str | None = None
    # Whether Markdown files are among its inputs.
    reads_manual: bool = True


CODE_ONLY = Part(reads_manual=False)
DOCKER = Part("docker")
CHAOS = Part("docker", reads_manual=False)
CORRECTNESS = {
    "verify": Part(),
    "external": Part(),
    "proto-anew": Part(),
    "test": Part(),
    "test-long": Part(),
    "test-profiling": CODE_ONLY,
    "lint-features": CODE_ONLY,
    "race": CODE_ONLY,
    "fuzz": CODE_ONLY,
    "upgrade": Part("released commit", reads_manual=False),
    "model": CODE_ONLY,
    "sim": CODE_ONLY,
    "sim-disks": CODE_ONLY,
    "sim-blackouts": CODE_ONLY,
    "sim-mutants": CODE_ONLY,
    "soak": CODE_ONLY,
    "profiles": Part("go"),
    "prometheus": Part(),
    "redis": Part(),
    "recipes": Part(),
    "installed": Part(),
    "containers": DOCKER,
    "compose-variants": DOCKER,
    "deb-installed": DOCKER,
    "kubernetes": Part("micromamba"),
    "power-cuts": CHAOS,
    "chaos-smoke": CHAOS,
    "chaos-scripts": CHAOS,
    "chaos-views": CHAOS,
    "chaos-pods": CHAOS,
    "chaos-mutants": CHAOS,
}
MEASUREMENTS = {
    "pgo-fits": CODE_ONLY,
    "timings": CODE_ONLY,
    "cost": CODE_ONLY,
    "bench-memory": Part("redis and memcached", reads_manual=False),
    "bench-hits": Part("redis and memcached", reads_manual=False),
    "bench-restart": CODE_ONLY,
    "bench-large": CODE_ONLY,
    "bench-console": CODE_ONLY,
    "bench-redis": CODE_ONLY,
}
PARTS = CORRECTNESS | MEASUREMENTS


def absent(need: str | None) -> str | None:
    """Returns an error message if this tool is not available."""
    if need is None:
        return None
    if need == "released commit":
        return upgrade.absent()
    if need == "redis and memcached":
        return absent("redis-server") or absent("memcached")
    if shutil.which(need) is None:
        return f"no {need}"
    if need == "docker" and subprocess.run(["docker", "info"], check=False, capture_output=True).returncode != 0:
        return "no Docker engine answers"
    return None


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def inputs(part: Part) -> str:
    """The hash of a part's inputs, including uncommitted changes. Make passes its variables in the environment."""
    names = set(re.findall(r"\$[({]?([A-Z_]+)\b", (ROOT / "Makefile").read_text())) - SELECTORS
    variables = sorted(it for it in os.environ.items() if it[0] in names or it[0].startswith(("CARGO", "RUST", "SHARD_")))
    digest = hashlib.sha256(repr((output("rustc", "-vV"), variables)).encode())
    for name in sorted(output("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")):
        file = ROOT / name
        if file.is_file() and (part.reads_manual or file.suffix != ".md"):
            digest.update(repr((name, file.stat().st_mode, file.stat().st_size)).encode() + file.read_bytes())
    return digest.hexdigest()


def run_part(name: str, is_anew: bool) -> tuple[str, str]:
    """Runs a part, unless its recorded result applies. Returns "passed", "failed" or "skipped", and a remark."""
    record, marker, before = RESULTS / f"{name}.json", RESULTS / f"{name}.skipped", inputs(PARTS[name])
    if record.exists() and not is_anew:
        earlier = json.loads(record.read_text())
        if earlier["inputs"] == before and (earlier["outcome"] == "passed" or name in MEASUREMENTS):
            return earlier["outcome"], f"recorded on {earlier['commit']}"
    if reason := absent(PARTS[name].tool):
        return "skipped", reason
    record.unlink(missing_ok=True)
    marker.unlink(missing_ok=True)
    print(f"=== make {name}", flush=True)
    began = time.monotonic()
    code = subprocess.run([*MAKE, name], cwd=ROOT, check=False, env=os.environ | {"SKIP_MARKER": str(marker)}).returncode
    outcome, took = "failed" if code else "passed", f"{time.monotonic() - began:.0f} s"
    if code == 0 and marker.exists():
        return "skipped", "wholly or partly: a tool is missing"
    if inputs(PARTS[name]) != before:
        return outcome, f"{took}, not recorded because files changed meanwhile"
    commit = output("git", "describe", "--always", "--dirty").strip()
    unfinished = record.with_suffix(".new")
    unfinished.write_text(json.dumps({"inputs": before, "outcome": outcome, "commit": commit, "took": took}))
    unfinished.replace(record)
    return outcome, took


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"one of {', '.join(PARTS)}")
    parser.add_argument("--measure", action="store_true", help="check speed and memory instead of correctness")
    parser.add_argument("--anew", action="store_true", help="ignore recorded results")
    given = parser.parse_args()
    title, suite = ("measure", MEASUREMENTS) if given.measure else ("full", CORRECTNESS)
    wanted = given.parts or list(suite)
    if unknown := [part for part in wanted if part not in PARTS]:
        parser.error(f"unknown part: {', '.join(unknown)}; choose from {', '.join(PARTS)}")
    # A script's background job inherits an ignored SIGINT, but `chaos-scripts` needs this signal.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    RESULTS.mkdir(parents=True, exist_ok=True)
    results: dict[str, list[str]] = {"passed": [], "failed": [], "skipped": []}
    try:
        for name in wanted:
            outcome, remark = run_part(name, given.anew)
            results[outcome].append(f"{name} ({remark})")
    except KeyboardInterrupt:
        print(f"{title}: interrupted; run `make {title}` again to resume", file=sys.stderr)
        return 130
    if left := [part for part in suite if part not in wanted]:
        results["not selected"] = left
    print(f"{title}: " + "; ".join(f"{outcome}: {', '.join(parts) or 'nothing'}" for outcome, parts in results.items()))
    return 1 if results["failed"] or not results["passed"] else 0


if __name__ == "__main__":
    sys.exit(main())
