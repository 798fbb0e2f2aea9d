"""The part `observed`, which takes its figure from `bench/observed`."""

import json
import subprocess
import sys

from clustering.systems import RowError
from nodes import ROOT

from comparison.results import Options, Ratio, Results

RATIO = Ratio("CPU per op with 1 % trace sampling and a scrape each second / without both",
              "12 pairs (--quick: 2), Set and Get in turn; spans go to a collector", most=1.05)


def measure(options: Options, results: Results) -> None:
    if options.wants("observed"):
        with results.measuring(RATIO.name):
            done = subprocess.run([sys.executable, ROOT / "bench" / "observed", "--binary", options.binary, "--output=json",
                                   f"--pairs={2 if options.is_quick else 12}"], check=False, capture_output=True, text=True)
            # With the exit code 1, the figure has missed its goal.
            if done.returncode not in (0, 1) or not done.stdout:
                raise RowError("bench/observed: " + done.stderr.strip().rpartition("\n")[2])
            results.values[RATIO.name] = [json.loads(done.stdout)["ratio"]]
