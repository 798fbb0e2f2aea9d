#!/usr/bin/env python3
"""Runs job queues while a node is killed, and checks that every job is processed exactly once.

    jobs.py [--binary PATH] [--only PATTERN] [--jobs N]

Each check starts three nodes. When a quarter of the jobs are done, the first owner of the queue is killed, which executes
its updates. Each of the other two nodes has a worker, and one has the producer. Exits with code 77 if a library is not
available. The last line is "N passed, M failed".

Producers and workers are processes with the arguments `producer|worker URL FILE JOBS`. Job N appends the line N to FILE.
"""

import argparse
import contextlib
import functools
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import launcher  # noqa: E402
import programs  # noqa: E402
import run  # noqa: E402
import servers  # noqa: E402
from tally import run_checks  # noqa: E402

HERE = pathlib.Path(__file__).resolve().parent
NAMES = ("node1", "node2", "node3")
SETTINGS = ["--min-members=3", "--set=server.cache.eviction=none", *servers.PATIENT]
SYMFONY = ("php-symfony-messenger", "php-symfony-redis-messenger", "php-symfony-amqp-messenger", "php-psr-log",
           "php-symfony-doctrine-messenger", "php-symfony-deprecation-contracts", "php-symfony-service-contracts",
           "php-psr-container")
# The check fails if no job is done for this long.
STALL_SECONDS = 120
QUEUES = {"RQ": "rq:queue:default", "taskiq": "taskiq", "FastStream": "jobs", "Symfony Messenger": "jobs"}


def first_owner(binary: pathlib.Path, node: launcher.Node, key: str) -> str:
    """The name of the node that executes the contended updates of a key."""
    command = [str(binary.resolve()), "ring", "owners", key, "--endpoint", node.addresses["grpc"], "-o", "json"]
    [found] = json.loads(subprocess.check_output(command, env=launcher.without_settings()))
    return str(found["configuration"]["owner_names"][0])


def process(binary: pathlib.Path, program: programs.Program, queue: str, jobs: int) -> None:
    with contextlib.ExitStack() as stack:
        trace = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shard-cache-jobs-"))) / "done"
        trace.touch()
        running = stack.enter_context(launcher.nodes(binary, *([*SETTINGS, f"--node-name={name}"] for name in NAMES)))
        victim = running.pop(NAMES.index(first_owner(binary, running[0], queue)))
        first, second = running

        def start(role: str, node: launcher.Node) -> "subprocess.Popen[bytes]":
            command = [*program.command, role, f"redis://{node.addresses['grpc']}", str(trace), str(jobs)]
            started = subprocess.Popen(command, env=os.environ | program.variables)
            stack.callback(servers.end, started)
            return started

        processes = [start("worker", first), start("worker", second), start("producer", first)]
        done, progressed = 0, time.monotonic()
        while done < jobs:
            time.sleep(0.2)
            lines = trace.read_text().split("\n")[:-1]
            if len(set(lines)) > done:
                done, progressed = len(set(lines)), time.monotonic()
            if done >= jobs // 4:
                victim.process.kill()
            assert not any(it.poll() for it in processes), f"a producer or a worker has failed after {done} jobs"
            assert time.monotonic() < progressed + STALL_SECONDS, f"{jobs - done} jobs are lost"
        assert set(lines) == set(map(str, range(jobs))), "the workers have processed jobs that were not sent"
        assert len(lines) == jobs, f"{len(lines) - jobs} jobs are repeated"


def libraries() -> Iterator[tuple[str, programs.Program]]:
    python = run.virtual_environment(servers.TOOLS / "redis-jobs", HERE / "requirements-jobs.txt")
    for name in ("RQ", "taskiq", "FastStream"):
        yield name, programs.Program([str(python), "-B", str(HERE / "queues.py"), name.lower()], {})
    symfony = servers.TOOLS / "symfony"
    if not symfony.exists():
        servers.fetch(symfony, SYMFONY, "php-symfony-messenger_*")
    php, _ = programs.php_and_ruby("queues")
    *interpreter, script = php.command
    yield "Symfony Messenger", programs.Program([*interpreter, "-d", f"include_path={symfony}/usr/share/php", script],
                                                php.variables)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=servers.ROOT / "shard-cache", help="the shard-cache binary")
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the checks whose names match")
    parser.add_argument("--jobs", type=int, default=20_000, help="number of jobs for each library")
    arguments = parser.parse_args()
    servers.stop_on_signals()
    try:
        checks = [(name, functools.partial(process, arguments.binary, it, QUEUES[name], arguments.jobs))
                  for name, it in libraries()]
    except (servers.AbsentError, subprocess.CalledProcessError) as error:
        print(f"skipped: {error}", file=sys.stderr)
        return servers.SKIPPED
    return run_checks(checks, arguments.only, lambda: None)


if __name__ == "__main__":
    sys.exit(main())
