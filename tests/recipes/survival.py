"""Checks that the clients of all recipes continue while nodes fail and restart."""

import collections
import concurrent.futures
import contextlib
import functools
import itertools
import re
import secrets
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence

import launcher
import manual
from callers import Caller, CallError, Go, Http, Operation, Python
from tally import equal
from testbed import GO_HAPROXY, GO_NGINX, GRPC_PORT, HAPROXY, HTTP_PORT, NGINX, NODES, WAIT_SECONDS, Testbed
from toolchain import PAGE

HAPROXY_HTTP, NGINX_HTTP = "HAProxy, HTTP", "nginx, HTTP"
# Each of these clients has one connection, to one node.
HAPROXY_GRPC = HAPROXY_PYTHON, HAPROXY_GO = "HAProxy, Python", "HAProxy, Go"
NGINX_GRPC = NGINX_PYTHON, NGINX_GO = "nginx, Python", "nginx, Go"
# The pause between the rounds of a client, which limits the load.
PAUSE_SECONDS = 0.3
# A client has recovered after this many successive rounds without a failed call.
CLEAN_ROUNDS = 4
CONNECTIONS = 12
Fault = Callable[[Testbed, str], contextlib.AbstractContextManager[None]]


@contextlib.contextmanager
def all_callers(bed: Testbed) -> Iterator[dict[str, Caller]]:
    """Starts the proxies, and one client for each recipe."""
    bed.await_healthy()
    with (bed.haproxy(HAPROXY), bed.haproxy(GO_HAPROXY), bed.nginx(NGINX), bed.nginx(GO_NGINX),
          contextlib.ExitStack() as stack):
        callers: dict[str, Caller] = {
            "Python": Python(),
            "Go": Go(bed.tools),
            HAPROXY_PYTHON: Python(f"{HAPROXY}:{GRPC_PORT}"),
            HAPROXY_GO: Go(bed.tools, f"{GO_HAPROXY}:{GRPC_PORT}"),
            HAPROXY_HTTP: Http(HAPROXY, HTTP_PORT, attempts=5),
            NGINX_PYTHON: Python(f"{NGINX}:{GRPC_PORT}"),
            NGINX_GO: Go(bed.tools, f"{GO_NGINX}:{GRPC_PORT}"),
            NGINX_HTTP: Http(NGINX, HTTP_PORT),
        }
        for caller in callers.values():
            stack.callback(caller.close)
        await_all_nodes(callers)
        yield callers


def await_all_nodes(callers: Mapping[str, Caller]) -> None:
    """Waits until each client that balances calls gets answers from all nodes."""
    def uses_all(caller: Caller) -> bool:
        with contextlib.suppress(CallError):
            return {caller.call("node") for _ in range(2 * len(NODES))} == set(NODES)
        return False

    for name, caller in callers.items():
        if name not in HAPROXY_GRPC:
            launcher.until(f"{name} uses all nodes", functools.partial(uses_all, caller), WAIT_SECONDS, pause=PAUSE_SECONDS)


class Load:
    """Rounds of calls by one client. A round has one call per node of each operation, so it reaches every node that the
    client still uses."""

    def __init__(self, caller: Caller, operations: Sequence[Operation]) -> None:
        self.caller, self.operations = caller, operations
        self.prefix = secrets.token_hex(4)
        # For each finished round, whether all its calls have succeeded.
        self.rounds: list[bool] = []
        self.failures: list[tuple[Operation, str]] = []
        # The keys of all updates, and whether the update was acknowledged.
        self.updates: dict[str, bool] = {}

    def run(self, stop: threading.Event) -> None:
        key = self.prefix
        self.caller.call("set", key)
        while not stop.wait(PAUSE_SECONDS):
            failed = len(self.failures)
            for operation, _ in itertools.product(self.operations, NODES):
                if operation == "update":
                    new_key = f"{self.prefix}:{len(self.updates)}"
                    self.updates[new_key] = self.succeeds(operation, new_key, "1")
                else:
                    self.succeeds(operation, key, key if operation == "get" else "")
            self.rounds.append(len(self.failures) == failed)

    def succeeds(self, operation: Operation, key: str, expected: str) -> bool:
        try:
            result = self.caller.call(operation, key)
        except CallError as error:
            self.failures.append((operation, str(error)))
            return False
        assert result == expected, f"{operation} {key} has returned {result!r} instead of {expected!r}"
        return True


class Loads:
    """Runs a load for each client while the `with` block lasts."""

    def __init__(self, callers: Mapping[str, Caller], *operations: Operation) -> None:
        self.loads = {name: Load(caller, operations) for name, caller in callers.items()}
        self.stop, self.pool = threading.Event(), concurrent.futures.ThreadPoolExecutor(len(callers))
        self.running = {name: self.pool.submit(load.run, self.stop) for name, load in self.loads.items()}

    def close(self) -> None:
        self.stop.set()
        self.pool.shutdown()
        self.raise_errors()

    def raise_errors(self) -> None:
        for name, future in self.running.items():
            if future.done() and (error := future.exception()):
                raise AssertionError(f"{name}: {error!r}")

    def await_recovery(self, still_failing: Sequence[str] = ()) -> None:
        """Waits until each client has had successive clean rounds since this call, or any rounds if `still_failing`."""
        # The round in progress does not count.
        pending = {name: len(load.rounds) + 1 for name, load in self.loads.items()}

        def have_recovered() -> bool:
            self.raise_errors()
            for name, first in list(pending.items()):
                last = self.loads[name].rounds[first:][-CLEAN_ROUNDS:]
                if len(last) == CLEAN_ROUNDS and (all(last) or name in still_failing):
                    del pending[name]
            return not pending

        try:
            launcher.until("the clients recover", have_recovered, WAIT_SECONDS)
        except TimeoutError:
            raise AssertionError(f"no recovery: { {name: self.loads[name].failures[-1:] for name in pending} }") from None

    def judge(self) -> None:
        """Checks that only updates have failed, and that none was lost or applied twice."""
        failures = [(name, *it) for name, load in self.loads.items() for it in load.failures]
        for (name, operation, error), count in collections.Counter((*it[:2], it[2][:100]) for it in failures).items():
            print(f"        {name}: {count} failed {operation}: {error}", flush=True)
        # Until HAProxy has marked a node as down, the retries of its gRPC clients go to the same node.
        equal([(name, operation, error) for name, operation, error in failures
               if operation != "update" and not (name in HAPROXY_GRPC and re.search("no_quorum|joining", error))], [])
        with contextlib.closing(Python()) as reader:
            for name, load in self.loads.items():
                for key, is_acknowledged in load.updates.items():
                    value = reader.call("get", key)
                    assert value == "1" or (not value and not is_acknowledged), f"{name}: the update of {key} left {value!r}"


def clients_avoid_a_node(fault: Fault, bed: Testbed) -> None:
    """Injects the fault twice. No read may fail. Updates have no retries, and show that clients avoid the node."""
    operations: tuple[Operation, ...] = ("get", "update")
    with all_callers(bed) as callers:
        for operation in operations:
            with contextlib.closing(Loads(callers, operation)) as loads:
                loads.await_recovery()
                with fault(bed, callers[HAPROXY_PYTHON].call("node")):
                    # nginx does not read gRPC statuses.
                    loads.await_recovery(still_failing=NGINX_GRPC if fault is Testbed.partitioned else ())
                bed.await_healthy()
            await_all_nodes(callers)
            loads.judge()


def no_get_or_set_fails_in_a_rolling_restart(bed: Testbed) -> None:
    with all_callers(bed) as callers:
        with contextlib.closing(Loads(callers, "set", "get", "update")) as loads:
            loads.await_recovery()
            for name in NODES:
                with bed.stopped(name):
                    pass
                bed.await_healthy()
            loads.await_recovery()
        await_all_nodes(callers)
        loads.judge()
        # HAProxy repeats every request that a node has refused.
        equal([error for _, error in loads.loads[HAPROXY_HTTP].failures if "draining" in error], [])


def fills_wait_as_long_as_the_manual_allows(bed: Testbed) -> None:
    """No caller stores the value, so each wait must end with a miss from the node, and not with a timeout on the way."""
    with all_callers(bed) as callers, concurrent.futures.ThreadPoolExecutor(len(callers)) as pool:
        del callers[NGINX_GO]
        grpc, http = callers.pop(NGINX_PYTHON), callers.pop(NGINX_HTTP)
        assert isinstance(grpc, Python) and isinstance(http, Http)
        assert grpc.send("Get", key="slow", fill={"token_ttl": {"seconds": 600}}).fill_token

        def unfilled() -> float:
            return sum(node.metric("fills_total", 'outcome="unfilled"') for node in bed.nodes.values())

        before = unfilled()
        waits = {name: pool.submit(caller.call, "wait", "slow") for name, caller in callers.items()}
        equal(grpc.send("Get", key="slow", fill={"wait": {"seconds": 3}}).found, False)
        equal(http.send("GET", "/v1/keys/slow?fill&wait=3s"), "")
        equal({name: it.exception() or it.result() for name, it in waits.items()}, dict.fromkeys(waits, ""))
        equal(unfilled() - before, len(waits) + 2)


def the_largest_requests_pass(bed: Testbed) -> None:
    with all_callers(bed) as callers:
        value = "x" * 2**20
        for caller in callers.values():
            if isinstance(caller, Python):
                items = [{"key": "large", "value": value}, {"key": "half", "value": value[:2**19]}]
                equal([it.HasField("response") for it in caller.send("SetMany", items=items).results], [True, True])
            elif isinstance(caller, Http):
                caller.send("PUT", "/v1/keys/large", value)
            equal(len(caller.call("get", "large")), len(value))


def connections_spread_again_after_a_rolling_restart(bed: Testbed) -> None:
    # The recipe's section in TCP mode again, in front of the HTTP ports.
    tcp_port = HTTP_PORT + 1
    lines = manual.block(PAGE, "haproxy").partition("\nlisten grpc\n")[2].partition("\n\n")[0]
    lines = manual.replaced(manual.replaced(lines, f"bind :{GRPC_PORT}", f"bind :{tcp_port}"),
                            f":{GRPC_PORT}", f":{HTTP_PORT}")
    bed.await_healthy()
    with bed.haproxy(HAPROXY, f"listen tcp\n{lines}\n"), contextlib.ExitStack() as stack:
        kinds: dict[str, Callable[[], Caller]] = {
            "gRPC in TCP mode": lambda: Python(f"{HAPROXY}:{GRPC_PORT}"),
            "HTTP in TCP mode": lambda: Http(HAPROXY, tcp_port, attempts=5),
            "HTTP in HTTP mode": lambda: Http(HAPROXY, HTTP_PORT, attempts=5),
        }
        groups = {kind: [stack.enter_context(contextlib.closing(create())) for _ in range(CONNECTIONS)]
                  for kind, create in kinds.items()}
        even = {kind: [CONNECTIONS // len(NODES)] * len(NODES) for kind in kinds}

        def spread() -> dict[str, list[int]]:
            """Makes one call on each connection, and counts the answers of each node."""
            answers = {kind: [caller.call("node") for caller in group] for kind, group in groups.items()}
            return {kind: [names.count(name) for name in NODES] for kind, names in answers.items()}

        def await_even(when: str) -> None:
            with contextlib.suppress(TimeoutError):
                launcher.until("an even spread", lambda: spread() == even == spread(), WAIT_SECONDS, pause=1)
                print(f"        {when}: {even}", flush=True)
                return
            raise AssertionError(f"{when}: {spread()}")

        await_even("before")
        for name in NODES:
            with bed.stopped(name):
                print(f"        without {name}: {spread()}", flush=True)
            bed.await_healthy()
        await_even("after")
