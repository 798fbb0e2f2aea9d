#!/usr/bin/env python3
"""Runs the tests of the repository. The last line is "N passed, M failed, K skipped".

Compiles everything once, then runs these parts, two at a time:

- each test program of the workspace
- the simulator, with fixed and with random seeds
- the contract check, which sends requests to a local cluster through server reflection
- a comparison of responses to Redis commands with those of a real Redis, skipped if there is none
- the web console in Chromium, skipped if it is not installed
- the commands of the README and the manual
- the program of docs/database.md, with a local cluster and SQLite

Prints one line per part. The output of a part is shown only if it fails.

Needs Rust, a C compiler and Python 3. Creates a virtual environment in .venv. `make full` runs the slower tests.
"""

import concurrent.futures
import dataclasses
import functools
import json
import os
import pathlib
import re
import secrets
import subprocess
import sys
import time
import venv
from collections.abc import Callable, Sequence

sys.dont_write_bytecode = True

import launcher  # noqa: E402

ROOT = pathlib.Path(__file__).resolve().parent.parent
CARGO = os.environ.get("CARGO", "cargo")
# Excludes jemalloc and profiling, which are slow to compile. All parts and `make run-local` use the same features, so that
# each crate is compiled once.
BUILD = ["--workspace", "--locked", "--no-default-features"]
# The accepted reasons for ignored tests. Any other reason fails the run.
SKIPS_ALLOWED = {"long; make full runs it", "a measurement, for optimised builds"}
NODES = 3
# The number of fixed and of random seeds for the simulator, and the simulated time of each.
FIXED_SEEDS = 4
FRESH_SEEDS = 2
# How often inconclusive random seeds are replaced by new ones.
REDRAWS = 5
SIMULATED_SECONDS = 20
# Every fourth seed runs twice. Both runs must have the same trace.
TWICE_EVERY = 4
# Number of concurrent parts.
PARTS_AT_A_TIME = 2
# Test threads of programs that start nodes, and mostly wait for them.
WAITING = {"blackbox": 5}
# Exit code of a check whose tool, such as Redis or Chromium, is not installed.
TOOL_ABSENT = 77
# Stops a part that hangs. Long enough for a busy machine.
PART_TIMEOUT_SECONDS = 20 * 60


@dataclasses.dataclass
class Outcome:
    """The result of one part."""

    passed: int = 0
    skipped: int = 0
    problems: list[str] = dataclasses.field(default_factory=list)
    output: str = ""
    skip_reason: str = ""


@dataclasses.dataclass
class Part:
    """A part of the test run."""

    name: str
    run: Callable[[], Outcome]


def output_of(command: Sequence[str | pathlib.Path],
              package: pathlib.Path | None = None) -> subprocess.CompletedProcess[str]:
    """Runs a command. Merges stderr into stdout. A test program of a `package` gets the environment that Cargo would set."""
    environment = {**os.environ, "CARGO_MANIFEST_DIR": str(package)} if package else None
    return subprocess.run(command, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          cwd=package or ROOT, env=environment, timeout=PART_TIMEOUT_SECONDS)


def compile_tests() -> list[Part]:
    """Compiles everything, and returns one part per test program."""
    command = [CARGO, "test", *BUILD, "--no-run", "--message-format", "json-render-diagnostics"]
    done = subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True)
    parts = []
    for line in done.stdout.splitlines():
        message = json.loads(line)
        if message["reason"] == "compiler-artifact" and message["executable"] and message["profile"]["test"]:
            package = pathlib.Path(message["manifest_path"]).parent
            target = message["target"]
            name = f"{package.relative_to(ROOT).as_posix()}: {target['kind'][0]} {target['name']}".removeprefix(".: ")
            threads = [f"--test-threads={count}" for test, count in WAITING.items() if test in name]
            parts.append(Part(name, functools.partial(test_program, [message["executable"], *threads], package)))
    return parts


def test_program(command: list[str], package: pathlib.Path) -> Outcome:
    """Runs one of the workspace's test programs."""
    return judged(output_of(command, package))


def examples() -> Outcome:
    """Runs the examples in the client's documentation."""
    return judged(output_of([CARGO, "test", *BUILD, "--doc", "--quiet"]))


def judged(done: subprocess.CompletedProcess[str]) -> Outcome:
    """Parses the results of Rust's test harness."""
    outcome = Outcome(output=done.stdout)
    for passed, failed, ignored in re.findall(r"^test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored",
                                              done.stdout, re.MULTILINE):
        outcome.passed += int(passed)
        outcome.skipped += int(ignored)
        outcome.problems += ["a test failed"] * int(failed)
    if outcome.problems:
        outcome.problems = re.findall(r"^test (\S+) \.\.\. FAILED", done.stdout, re.MULTILINE) or outcome.problems
    for name, reason in re.findall(r"^test (\S+).* \.\.\. ignored(?:, (.*))?$", done.stdout, re.MULTILINE):
        if reason not in SKIPS_ALLOWED:
            outcome.problems.append(f"{name} was skipped for a reason that is not allowed: {reason or 'none'}")
    if done.returncode != 0 and not outcome.problems:
        outcome.problems.append(f"exit code {done.returncode}")
    return outcome


def virtual_environment(folder: pathlib.Path, requirements: pathlib.Path) -> pathlib.Path:
    """The interpreter of a virtual environment with these packages. Creates it if it is missing or outdated."""
    python, stamp = folder / "bin" / "python", folder / "requirements.txt"
    wanted = requirements.read_text()
    if not (python.exists() and stamp.exists() and stamp.read_text() == wanted):
        venv.create(folder, with_pip=True, clear=True)
        subprocess.run([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r", requirements],
                       check=True)
        stamp.write_text(wanted)
    return python


def python_with_packages() -> pathlib.Path:
    """The interpreter of the virtual environment for the checks that use gRPC."""
    return virtual_environment(ROOT / ".venv", ROOT / "tests" / "contract" / "requirements.txt")


def build() -> None:
    """Builds the binaries with the same command as the tests. `cargo build` would select other features for shared
    dependencies and compile them again."""
    subprocess.run([CARGO, "test", *BUILD, "--no-run", "--quiet"], cwd=ROOT, check=True)


def binary(name: str = "shard-cache") -> pathlib.Path:
    """The path of a binary that `build` creates."""
    target = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
    return target / "debug" / name


def sweep_seeds(kind: str, first: int, count: int, redraws: int = 0) -> Outcome:
    """Runs the simulator with consecutive seeds, and reports how to replay the ones that failed. Seeds with too few
    operations to check are inconclusive. They are replaced by the next seeds, at most `redraws` times."""
    shape = ["--seconds", str(SIMULATED_SECONDS)]
    sweep = output_of(
        [binary("shard-cache-sim"), "sweep", "--first", str(first), "--seeds", str(count), *shape, "--keep-going",
         "--twice-every", str(TWICE_EVERY), "--jobs", "1"])
    outcome = Outcome(output=sweep.stdout)
    summary = re.search(r"^(\d+) seeds from \d+: \d+ failed \[(.*?)\], \d+ vacuous \[(.*?)\], "
                        r"\d+ unrepeatable \[(.*?)\]$", sweep.stdout, re.MULTILINE)
    if summary is None or int(summary[1]) != count:
        outcome.problems.append(f"the sweep did not run all seeds; exit code {sweep.returncode}")
        return outcome
    _, failed, vacuous, unrepeatable = (re.findall(r"\d+", seeds) for seeds in summary.groups())
    is_redrawn = bool(vacuous) and redraws > 0
    bad = sorted({int(seed) for seed in failed + unrepeatable + ([] if is_redrawn else vacuous)})
    outcome.problems += [f"{kind} seed {seed}; replay: {binary('shard-cache-sim')} run --seed {seed} {' '.join(shape)}"
                         for seed in bad]
    outcome.passed = count - len({*map(int, vacuous), *bad})
    if sweep.returncode != 0 and not bad and not vacuous:
        outcome.problems.append(f"the sweep failed with exit code {sweep.returncode}")
    if is_redrawn:
        others = sweep_seeds(kind, first + count, len(vacuous), redraws - 1)
        outcome.passed += others.passed
        outcome.problems += others.problems
        outcome.output += others.output
    return outcome


def contract() -> Outcome:
    """Starts a local cluster on free ports, and runs the contract check against it."""
    with launcher.local_cluster(binary(), NODES) as cluster:
        return contract_of(cluster.ports())


def contract_of(nodes: Sequence[dict[str, int]]) -> Outcome:
    """Runs the contract check against running nodes."""
    arguments = [f"--node=127.0.0.1:{node['grpc_port']}:{node['http_port']}" for node in nodes]
    return counted(output_of([python_with_packages(), ROOT / "tests" / "contract" / "check.py", *arguments]))


def readme() -> Outcome:
    """Runs the commands of the README and the manual."""
    return counted(output_of([sys.executable, ROOT / "tests" / "readme.py", "--binary", binary()]))


def database_example() -> Outcome:
    """Runs the program of docs/database.md."""
    return counted(output_of([python_with_packages(), ROOT / "tests" / "database.py", "--binary", binary()]))


def redis_protocol() -> Outcome:
    """Compares a node's responses to Redis commands with those of a real Redis."""
    return counted_or_skipped("redis/oracle.py", "--only", ".")


def mark_skipped() -> None:
    """Reports to tests/full.py that a tool is missing, so that it does not record the current part as passed."""
    if marker := os.environ.get("SKIP_MARKER"):
        pathlib.Path(marker).touch()


def counted_or_skipped(program: str, *arguments: str) -> Outcome:
    """Runs a check that needs a tool. Outside CI, skips it if the tool is missing."""
    done = output_of([sys.executable, ROOT / "tests" / program, "--binary", binary(), *arguments])
    if done.returncode == TOOL_ABSENT and os.environ.get("CI") != "true":
        mark_skipped()
        return Outcome(skipped=1, output=done.stdout, skip_reason=done.stdout.strip().rpartition("\n")[2])
    return counted(done)


def counted(done: subprocess.CompletedProcess[str]) -> Outcome:
    """Parses the summary line of a Python check."""
    outcome = Outcome(output=done.stdout)
    counts = re.search(r"^(\d+) passed, (\d+) failed(?:, (\d+) skipped)?", done.stdout, re.MULTILINE)
    if counts is None:
        outcome.problems.append(f"no summary line; exit code {done.returncode}")
        return outcome
    outcome.passed = int(counts[1])
    failed, skipped = int(counts[2]), int(counts[3] or 0)
    outcome.problems += [f"{failed} checks failed"] * bool(failed) + [f"{skipped} checks were skipped"] * bool(skipped)
    if done.returncode != 0 and not outcome.problems:
        outcome.problems.append(f"exit code {done.returncode}")
    return outcome


def generated() -> Outcome:
    """Checks that the generated code matches the .proto files."""
    check = output_of([sys.executable, ROOT / "scripts" / "proto.py", "--check"])
    return Outcome(passed=1) if check.returncode == 0 else Outcome(problems=[check.stdout.strip()])


def run_part(part: Part) -> tuple[Outcome, float]:
    """Runs a part, and returns its outcome and duration. Errors and timeouts become problems of the outcome."""
    began = time.monotonic()
    try:
        outcome = part.run()
    except subprocess.TimeoutExpired as error:
        output = error.stdout.decode(errors="replace") if isinstance(error.stdout, bytes) else str(error.stdout)
        outcome = Outcome(problems=[f"no result within {PART_TIMEOUT_SECONDS} s"], output=output)
    except (subprocess.SubprocessError, OSError, KeyError, ValueError) as error:
        outcome = Outcome(problems=[f"cannot run: {error!r}"])
    return outcome, time.monotonic() - began


def slowest_first(parts: list[Part]) -> list[Part]:
    """Sorts the slowest parts first, which shortens the total time."""
    long = ["test blackbox", "the simulator, fixed seeds", "README", "Chromium"]
    return sorted(parts, key=lambda part: next((at for at, name in enumerate(long) if name in part.name), len(long)))


def main() -> int:
    began = time.monotonic()
    print("compiling the tests; the first build takes minutes", flush=True)
    try:
        parts = compile_tests()
        python_with_packages()
    except (subprocess.SubprocessError, OSError) as error:
        print(f"problem: {error}", file=sys.stderr)
        print("0 passed, 1 failed")
        return 1
    # Consecutive seeds are independent, because the simulator hashes them.
    fresh = secrets.randbelow(2**32)
    parts += [
        Part("the simulator, fixed seeds", lambda: sweep_seeds("fixed", 0, FIXED_SEEDS)),
        Part(f"the simulator, random seeds from {fresh}", lambda: sweep_seeds("fresh", fresh, FRESH_SEEDS, REDRAWS)),
        Part("the contract check", contract),
        Part("the commands of README and manual", readme),
        Part("the example of a cache in front of a database", database_example),
        Part("the Redis protocol, compared with Redis", redis_protocol),
        Part("the web console in Chromium", lambda: counted_or_skipped("console/check.py")),
        Part("the client's examples", examples),
        Part("generated code", generated),
        Part("the runner of make full", lambda: counted(output_of([sys.executable, ROOT / "tests" / "full_tests.py"]))),
    ]
    print(f"compiled after {time.monotonic() - began:.0f} s; running {len(parts)} parts, {PARTS_AT_A_TIME} at a time",
          flush=True)
    passed, skipped, problems, outputs = 0, 0, [], []
    with concurrent.futures.ThreadPoolExecutor(PARTS_AT_A_TIME) as pool:
        running = {pool.submit(run_part, part): part for part in slowest_first(parts)}
        for number, done in enumerate(concurrent.futures.as_completed(running), 1):
            part, (outcome, took) = running[done], done.result()
            passed, skipped = passed + outcome.passed, skipped + outcome.skipped
            problems += [f"{part.name}: {problem}" for problem in outcome.problems]
            if outcome.problems:
                output = re.sub(r"^test \S+ \.\.\. ok\n", "", outcome.output, flags=re.MULTILINE)
                outputs.append(f"--- output of {part.name}:\n{output}\n---")
            failed = f", {len(outcome.problems)} FAILED" if outcome.problems else ""
            result = f"SKIPPED: {outcome.skip_reason}" if outcome.skip_reason else f"{outcome.passed} passed{failed}"
            print(f"{number}/{len(parts)} {part.name}: {result} ({took:.0f} s)", flush=True)
    # The causes come last, because a CI service may keep only the end of the log.
    for output in outputs:
        print(output, flush=True)
    for problem in problems:
        print(f"problem: {problem}", file=sys.stderr, flush=True)
    print(f"{passed} passed, {len(problems)} failed, {skipped} skipped")
    return 1 if problems or passed == 0 else 0


if __name__ == "__main__":
    sys.exit(main())
