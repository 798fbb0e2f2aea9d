#!/usr/bin/env python3
"""Runs the recipes of docs/api.md and docs/clients.md against three nodes, which it pauses, cuts off, kills and restarts.

    run_recipes.py [--binary PATH] [--only PATTERN]

Generates and compiles the Go and Java code first. Go and nginx come from conda-forge. HAProxy, protoc and the gRPC libraries
for Go and Java come from Debian. The checks run in network namespaces, which need root or user namespaces. Exits with code
77 if any of this is not available. The last line is "N passed, M failed".
"""

import argparse
import contextlib
import functools
import pathlib
import sys
import tempfile
from collections.abc import Callable

sys.dont_write_bytecode = True
sys.path += [str(pathlib.Path(__file__).resolve().parents[1] / folder) for folder in (".", "redis")]

import manual  # noqa: E402
import run  # noqa: E402
import servers  # noqa: E402
import testbed  # noqa: E402
from tally import run_checks  # noqa: E402
from testbed import Testbed  # noqa: E402
from toolchain import Toolchain, output  # noqa: E402


def cluster_checks() -> dict[str, Callable[[Testbed], None]]:
    # This module needs grpcio, which only the virtual environment has.
    import survival

    faults: dict[str, survival.Fault] = {"paused": Testbed.paused, "unplugged": Testbed.unplugged,
                                         "partitioned": Testbed.partitioned, "killed": Testbed.killed}
    others = (survival.no_get_or_set_fails_in_a_rolling_restart,
              survival.connections_spread_again_after_a_rolling_restart,
              survival.fills_wait_as_long_as_the_manual_allows, survival.the_largest_requests_pass)
    return {**{f"clients avoid a node that is {name}": functools.partial(survival.clients_avoid_a_node, fault)
               for name, fault in faults.items()},
            **{check.__name__.replace("_", " "): check for check in others}}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=manual.ROOT / "shard-cache", help="the shard-cache binary")
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the checks with nodes whose names match")
    arguments = parser.parse_args()
    servers.stop_on_signals()
    try:
        if not testbed.is_isolated():
            # Download everything while the network is reachable.
            Toolchain(servers.TOOLS)
            testbed.restart_isolated(run.python_with_packages())
    except servers.AbsentError as error:
        print(f"skipped: {error}", file=sys.stderr)
        return servers.SKIPPED
    with tempfile.TemporaryDirectory(prefix="shard-cache-recipes-") as name, contextlib.ExitStack() as stack:
        folder = pathlib.Path(name)
        tools = Toolchain(folder)
        output(sys.executable, "-m", "grpc_tools.protoc", "-I", manual.ROOT / "proto", "--python_out=.",
               "--grpc_python_out=.", "cache.proto", folder=folder)
        sys.path.append(name)
        bed = functools.cache(lambda: Testbed(stack, folder, arguments.binary.resolve(), tools))
        checks: list[tuple[str, Callable[[], object]]] = [
            ("protoc generates Go and Java", tools.generate),
            ("protoc's Go code compiles with the recipe", tools.compile_go),
            ("protoc's Java code compiles", tools.compile_java),
        ]
        checks += [(what, functools.partial(lambda it: it(bed()), check)) for what, check in cluster_checks().items()]
        return run_checks(checks, f"^protoc|{arguments.only}", lambda: None)


if __name__ == "__main__":
    sys.exit(main())
