"""The messages per request of simulated clusters, which can be larger than real ones."""

import concurrent.futures
import re
import subprocess

import run

from scaling.report import Report

SIZES = (6, 198)


def messages(flags: list[str]) -> dict[str, list[float]]:
    """For each kind of request, the messages at each of SIZES."""
    command = [run.CARGO, "run", "--quiet", "--profile", "sim", "--locked", "--package", "shard-cache-sim", "--", "traffic",
               "--nodes", ",".join(map(str, SIZES)), *flags]
    table = subprocess.run(command, cwd=run.ROOT, check=True, capture_output=True, text=True).stdout
    rows = re.findall(r"^\| (\w+): messages, bytes per request \|(.*)\|$", table, re.MULTILINE)
    return {request: [float(cell.partition(",")[0]) for cell in cells.split("|")] for request, cells in rows}


def measure(report: Report) -> None:
    with concurrent.futures.ThreadPoolExecutor() as threads:
        routed, default = threads.map(messages, (["--replica-sets"], []))
    rows = [(setup, request, *(f"{count:g}" for count in counts))
            for setup, figures in (("replica sets, routed", routed), ("default settings", default))
            for request, counts in figures.items()]
    report.table("Messages per request in the simulator", ("setup", "request", *(f"{it} nodes" for it in SIZES)), rows)
    for request in ("Set", "Get"):
        (small, large), (default_small, default_large) = routed[request], default[request]
        report.at_most(f"simulated messages per {request}: {SIZES[1]} nodes / {SIZES[0]}", large / small, 1.2,
                       default_large / default_small)
