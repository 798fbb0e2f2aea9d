"""The options and the results of a run."""

import collections
import contextlib
import dataclasses
import math
import pathlib
import statistics
import sys
from collections.abc import Iterator, Sequence

import servers
from scaling.report import PART_ERRORS, reason

# One measurement of a row, by the names in METRICS. It lacks the figures that its load generator does not report.
Sample = dict[str, float]
METRICS = ("throughput", "p50_us", "p95_us", "p99_us", "p999_us", "max_us", "server_us_per_op", "client_us_per_op",
           "error_ratio", "machine_us")


@dataclasses.dataclass(frozen=True)
class Options:
    binary: str
    # The program of bench/driver.
    driver: str
    # The folder for the result files and for data directories.
    output: pathlib.Path
    only: Sequence[str]
    repetitions: int
    seconds: float
    keys: int
    warm_up: float
    is_quick: bool

    def wants(self, *names: str) -> bool:
        return not self.only or any(part in name for part in self.only for name in names)


@dataclasses.dataclass(frozen=True)
class Ratio:
    """A figure of the report, with the bound that is its goal."""

    name: str
    shape: str
    least: float | None = None
    most: float | None = None

    @property
    def goal(self) -> str | None:
        if self.least is not None:
            return f">= {self.least:g}"
        return None if self.most is None else f"<= {self.most:g}"

    def is_met(self, value: float) -> bool | None:
        if self.least is not None:
            return value >= self.least
        return None if self.most is None else value <= self.most


class Results:
    def __init__(self) -> None:
        # The samples of each row, one for each repetition. None stands for a failed measurement.
        self.samples: dict[str, list[Sample | None]] = collections.defaultdict(list)
        # The values of the ratios that are not computed from rows, by name.
        self.values: dict[str, list[float]] = collections.defaultdict(list)
        # Throughput and CPU time of one node, Redis and Valkey, by the name of their ratio.
        self.costs: dict[str, list[dict[str, float]]] = {}
        # The command that has started each system.
        self.commands: dict[str, str] = {}
        # Why a row or a ratio was not measured.
        self.missing: dict[str, str] = {}

    @contextlib.contextmanager
    def measuring(self, *names: str) -> Iterator[None]:
        """If the block fails or lacks a program, records the reason for these rows or ratios, and lets the run continue."""
        try:
            yield
        except (servers.AbsentError, *PART_ERRORS) as error:
            progress(f"not measured: {', '.join(names)}: {error} {getattr(error, 'stderr', None) or ''}")
            self.missing |= dict.fromkeys(names, reason(error))

    def figures(self, row: str, metric: str) -> list[float]:
        return [it[metric] for it in self.samples.get(row, []) if it and metric in it]

    def median(self, row: str, metric: str) -> float | None:
        return statistics.median(figures) if (figures := self.figures(row, metric)) else None

    def quotients(self, over: tuple[str, str], under: tuple[str, str]) -> list[float]:
        """One quotient for each repetition that has measured both. Each argument is a row and a metric."""
        pairs = zip(self.samples.get(over[0], []), self.samples.get(under[0], []), strict=False)
        quotients = (one[over[1]] / other[under[1]] for one, other in pairs if one and other and other[under[1]])
        return list(filter(math.isfinite, quotients))


def progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)
