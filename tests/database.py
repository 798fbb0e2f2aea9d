#!/usr/bin/env python3
"""Runs the code of docs/database.md against three nodes and an SQLite database.

    .venv/bin/python tests/database.py [--binary PATH] [--only PATTERN]

Only the addresses in the code are replaced. The checks raise its deadline and the times of its fills for a busy machine,
and wrap its queries to count, delay or fail them. The last line is "N passed, M failed".
"""

import argparse
import collections
import concurrent.futures
import contextlib
import functools
import importlib.util
import logging
import pathlib
import re
import shlex
import sqlite3
import subprocess
import sys
import tempfile
import threading
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from typing import Any, cast

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parent / "redis"))

import launcher  # noqa: E402
import manual  # noqa: E402
import servers  # noqa: E402
from tally import equal, raises, run_checks  # noqa: E402

import grpc  # noqa: E402

PAGE = "database.md"
NODES = 3
CALLERS = 30
WAIT_SECONDS = 60
TARGET = r'"ipv4:[^"]*"'


class Query:
    """Wraps a query of the program. Records its calls, and can hold back the result of the next one."""

    def __init__(self, original: Callable[..., object]) -> None:
        self.original = original
        self.calls: list[tuple[object, ...]] = []
        self.holds: collections.deque[Callable[[], None]] = collections.deque()

    def __call__(self, *arguments: object) -> object:
        self.calls.append(arguments)
        result = self.original(*arguments)
        try:
            hold = self.holds.popleft()
        except IndexError:
            return result
        hold()
        return result

    @contextlib.contextmanager
    def held(self, trigger: Callable[[], object], error: Exception | None = None) -> Iterator[None]:
        """Calls `trigger`, and waits until a query has read the database. The query returns, or raises `error`, when the
        `with` block ends."""
        has_read, released = threading.Event(), threading.Event()

        def hold() -> None:
            has_read.set()
            released.wait()
            if error:
                raise error

        self.holds.append(hold)
        try:
            trigger()
            assert has_read.wait(WAIT_SECONDS), "the database was not read"
            yield
        finally:
            released.set()


class Example:
    """One instance of the page's program, with a new database and an empty cache."""

    def __init__(self, nodes: Sequence[launcher.Node], pool: concurrent.futures.Executor) -> None:
        self.nodes, self.pool = nodes, pool
        self.started: list[concurrent.futures.Future[Any]] = []
        pathlib.Path("app.db").unlink(missing_ok=True)
        spec = importlib.util.spec_from_file_location("app", "app.py")
        assert spec and spec.loader
        self.app = cast(Any, importlib.util.module_from_spec(spec))
        spec.loader.exec_module(self.app)
        self.pb = self.app.pb
        self.app.DEADLINE_SECONDS = 30
        self.app.FILL = {"token_ttl": self.pb.Ttl(seconds=600)}
        self.loads = self.app.load_users = Query(self.app.load_users)
        self.counts = self.app.count_users = Query(self.app.count_users)
        self.app.cache.Flush(self.pb.FlushRequest(), timeout=30, wait_for_ready=True)
        # The names of the methods that the program has called.
        self.methods: list[str] = []
        attempt = self.app.attempt

        def recorded(method: object, request: object) -> object:
            self.methods.append(type(request).__name__.removesuffix("Request"))
            return attempt(method, request)

        self.app.attempt = recorded

    def start(self, function: Callable[..., object], *arguments: object, times: int = 1) -> None:
        self.started += [self.pool.submit(function, *arguments) for _ in range(times)]

    def results(self) -> list[object]:
        """Waits for the started calls. Returns their results, or the types of their errors."""
        return [type(error) if (error := it.exception(WAIT_SECONDS)) else it.result() for it in self.started]

    def cached(self, key: str) -> str | None:
        read = self.app.cache.Get(self.pb.GetRequest(key=key), timeout=30)
        return read.value if read.found else None

    def await_waiters(self, count: int) -> None:
        launcher.until(f"{count} reads wait", lambda: sum(it.metric("fill_waiters") for it in self.nodes) == count,
                       WAIT_SECONDS, pause=0.2)

    @contextlib.contextmanager
    def without_cache(self) -> Iterator[None]:
        """Connects the program to a port on which no node listens."""
        cache = self.app.cache
        with grpc.insecure_channel(f"127.0.0.1:{servers.free_port()}") as channel:
            self.app.cache = type(cache)(channel)
            try:
                yield
            finally:
                self.app.cache = cache


def program() -> str:
    return "\n\n".join(manual.blocks(PAGE, "python"))


def the_program_prints_what_its_comments_say(_: Example) -> None:
    done = subprocess.run([sys.executable, "app.py"], check=False, capture_output=True, text=True,
                          timeout=launcher.COMMAND_SECONDS)
    assert done.returncode == 0, done.stderr
    equal(done.stdout.splitlines(), re.findall(r"print\(.*\)  # (.*)", program()))


def the_channel_is_that_of_the_api_page(_: Example) -> None:
    recipe = manual.block("api.md", "python", "insecure_channel").partition("import grpc\n")[2]
    assert recipe and manual.replaced(recipe, TARGET, "") in manual.replaced(program(), TARGET, ""), "the channels differ"


def the_rust_lines_are_those_of_a_doc_test(_: Example) -> None:
    lines = "".join(f"    /// {line}\n" for line in manual.block(PAGE, "rust").splitlines())
    assert lines in (manual.ROOT / "client" / "src" / "fill.rs").read_text(), "client/src/fill.rs has another example"


def a_hit_does_not_read_the_database(it: Example) -> None:
    it.app.save_user(1, "Ada")
    equal([it.app.get_user(user) for user in (1, 2, 1, 2)], ["Ada", None, "Ada", None])
    equal(it.loads.calls, [([1],), ([2],)])
    it.app.save_user(2, "Grace")
    equal(it.app.get_user(2), "Grace")


def concurrent_callers_read_the_database_once(it: Example) -> None:
    it.app.save_user(1, "Ada")
    with it.loads.held(lambda: it.start(it.app.get_user, 1, times=CALLERS)):
        it.await_waiters(CALLERS - 1)
    equal(it.results(), ["Ada"] * CALLERS)
    equal(len(it.loads.calls), 1)


def a_slow_fill_does_not_overwrite_an_invalidation(it: Example) -> None:
    it.app.save_user(1, "Ada")
    with it.loads.held(lambda: it.start(it.app.get_user, 1)):
        it.app.save_user(1, "Grace")
    equal(it.results(), ["Ada"])
    equal(it.cached("user:1"), None)
    equal(it.app.get_user(1), "Grace")


def a_failed_load_passes_the_token_on(it: Example) -> None:
    it.app.save_user(1, "Ada")
    with it.loads.held(lambda: it.start(it.app.get_user, 1), sqlite3.OperationalError()):
        it.start(it.app.get_user, 1, times=5)
        it.await_waiters(5)
    equal(it.results(), [sqlite3.OperationalError, *["Ada"] * 5])
    equal((len(it.loads.calls), it.cached("user:1")), (2, '"Ada"'))


def a_caller_that_stops_waiting_stores_nothing(it: Example) -> None:
    it.app.save_user(1, "Ada")
    with it.loads.held(lambda: it.start(it.app.get_user, 1)):
        it.app.FILL["wait"] = it.pb.Ttl()
        equal((it.app.get_user(1), it.app.get_users([1])), ("Ada", {1: "Ada"}))
        equal(it.cached("user:1"), None)


def reads_continue_without_the_cache(it: Example) -> None:
    it.app.save_user(1, "Ada")
    with it.without_cache():
        equal((it.app.get_user(1), it.app.get_users([1, 2])), ("Ada", {1: "Ada", 2: None}))
        equal((it.app.get_user_count(), it.app.is_allowed("ada", limit=0)), (1, True))


def a_failed_invalidation_is_repeated(it: Example) -> None:
    it.app.save_user(1, "Ada")
    it.app.get_user(1)
    with it.without_cache():
        it.app.save_user(1, "Grace")
        raises(grpc.RpcError, it.app.invalidate_all_users)
    equal(it.cached("user:1"), '"Ada"')
    it.app.invalidate()
    equal(it.app.get_user(1), "Grace")
    it.app.invalidate()
    equal(it.cached("user:1"), '"Grace"')


def a_hundred_misses_take_two_calls(it: Example) -> None:
    users = {user: f"name {user}" for user in range(100)}
    with it.app.transaction() as db:
        db.executemany("INSERT INTO users VALUES (?, ?)", users.items())
    equal([it.app.get_users(list(users)) for _ in range(2)], [users, users])
    equal((it.methods, len(it.loads.calls)), (["GetMany", "SetMany", "GetMany"], 1))


def overlapping_batches_load_each_row_once(it: Example) -> None:
    with it.loads.held(lambda: it.start(it.app.get_users, [1, 2])):
        it.start(it.app.get_users, [2, 3])
        launcher.until("the second batch is stored", lambda: it.cached("user:3"), WAIT_SECONDS)
        it.await_waiters(1)
    equal(it.results(), [{1: None, 2: None}, {2: None, 3: None}])
    equal(it.loads.calls, [([1, 2],), ([3],)])


def a_slow_batch_skips_only_the_invalidated_key(it: Example) -> None:
    with it.loads.held(lambda: it.start(it.app.get_users, [1, 2])):
        it.app.save_user(1, "Ada")
    it.results()
    equal((it.cached("user:1"), it.cached("user:2")), (None, "null"))


def a_stale_value_is_served_during_one_refresh(it: Example) -> None:
    def has_begun_refresh() -> bool:
        equal(it.app.get_user_count(600), 0)
        return len(it.counts.calls) > 1

    equal(it.app.get_user_count(1), 0)
    it.app.save_user(1, "Ada")
    with it.counts.held(lambda: launcher.until("a refresh begins", has_begun_refresh, WAIT_SECONDS)):
        equal([it.app.get_user_count(600) for _ in range(2 * NODES)], [0] * 2 * NODES)
    launcher.until("the refreshed value is served", lambda: it.app.get_user_count(600) == 1, WAIT_SECONDS)
    equal(len(it.counts.calls), 2)


def a_prefix_invalidates_values_and_slow_fills(it: Example) -> None:
    it.app.get_users([1, 2])
    it.app.get_user_count()
    with it.loads.held(lambda: it.start(it.app.get_user, 3)):
        equal(it.app.invalidate_all_users(), 2)
    it.results()
    equal([it.cached(key) for key in ("user:1", "user:2", "user:3", "report:users")], [None, None, None, "0"])


def the_rate_limit_holds_for_a_fixed_window(it: Example) -> None:
    it.start(it.app.is_allowed, "ada", 10, 3600, times=CALLERS)
    equal(collections.Counter(it.results()), {True: 10, False: CALLERS - 10})
    # The window ends although rejected requests continue, and ask for a longer one.
    assert it.app.is_allowed("grace", 1, 1)
    launcher.until("the window ends", lambda: it.app.is_allowed("grace", 1, 3600), WAIT_SECONDS)


def the_curl_commands_fill_and_invalidate(it: Example) -> None:
    address = it.nodes[0].addresses["http"]
    script = manual.replaced(manual.block(PAGE, "bash"), "localhost:8081", address)
    done = subprocess.run(["bash", "-eu", "-c", script], check=True, capture_output=True, text=True,
                          timeout=launcher.COMMAND_SECONDS)
    equal(re.findall(r'"Ada"|"error"|1$', done.stdout), ['"Ada"', '"Ada"', "1"])
    with urllib.request.urlopen(f"http://{address}/v1/keys/rate:bob", timeout=WAIT_SECONDS) as response:
        assert response.headers["x-shardcache-ttl-seconds"], "the counter does not expire"


def the_program_continues_when_a_node_is_killed(it: Example) -> None:
    it.app.save_user(1, "Ada")
    with it.loads.held(lambda: it.start(it.app.get_user, 1, times=CALLERS)):
        it.await_waiters(CALLERS - 1)
        victim = max(it.nodes, key=lambda node: node.metric("fill_waiters"))
        victim.process.kill()
        victim.process.wait()
        it.nodes = [node for node in it.nodes if node is not victim]
        # The channel repeats the reads of the killed node at the other nodes.
        it.await_waiters(CALLERS - 1)
    equal((it.results(), len(it.loads.calls)), (["Ada"] * CALLERS, 1))
    for user in range(10, 30):
        for name in ("Ada", "Grace"):
            it.app.save_user(user, name)
            equal((it.app.get_user(user), it.cached(f"user:{user}")), (name, f'"{name}"'))


CHECKS = [
    the_channel_is_that_of_the_api_page,
    the_rust_lines_are_those_of_a_doc_test,
    a_hit_does_not_read_the_database,
    concurrent_callers_read_the_database_once,
    a_slow_fill_does_not_overwrite_an_invalidation,
    a_failed_load_passes_the_token_on,
    a_caller_that_stops_waiting_stores_nothing,
    reads_continue_without_the_cache,
    a_failed_invalidation_is_repeated,
    a_hundred_misses_take_two_calls,
    overlapping_batches_load_each_row_once,
    a_slow_batch_skips_only_the_invalidated_key,
    a_stale_value_is_served_during_one_refresh,
    a_prefix_invalidates_values_and_slow_fills,
    the_rate_limit_holds_for_a_fixed_window,
    the_program_prints_what_its_comments_say,
    the_curl_commands_fill_and_invalidate,
    # Last, because the node does not return.
    the_program_continues_when_a_node_is_killed,
]


def install(nodes: Sequence[launcher.Node]) -> None:
    """Writes the program and its generated modules to the current directory."""
    pathlib.Path("proto").symlink_to(manual.ROOT / "proto")
    [generate] = [line for line in manual.block(PAGE, "sh").splitlines() if "protoc" in line]
    subprocess.run([sys.executable, *shlex.split(generate)[1:]], check=True)
    target = ",".join(node.addresses["grpc"] for node in nodes)
    pathlib.Path("app.py").write_text(manual.replaced(program(), TARGET, f'"ipv4:{target}"'))
    sys.path.append(str(pathlib.Path.cwd()))


def run_check(check: Callable[[Example], None], nodes: Sequence[launcher.Node]) -> None:
    with concurrent.futures.ThreadPoolExecutor(CALLERS) as pool:
        example = Example(nodes, pool)
        check(example)
    example.app.channel.close()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=manual.ROOT / "shard-cache", help="the shard-cache binary")
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the checks whose names match")
    arguments = parser.parse_args()
    servers.stop_on_signals()
    logging.basicConfig(format="        %(message).120s")
    flags = [f"--min-members={NODES}", *servers.PATIENT]
    with (launcher.nodes(arguments.binary, *[flags] * NODES) as nodes,
          tempfile.TemporaryDirectory(prefix="shard-cache-database-") as folder, contextlib.chdir(folder)):
        install(nodes)
        checks = [(check.__name__.replace("_", " "), functools.partial(run_check, check, nodes)) for check in CHECKS]
        return run_checks(checks, arguments.only, lambda: None)


if __name__ == "__main__":
    sys.exit(main())
