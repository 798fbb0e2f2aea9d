"""The options and the output of a run."""

import dataclasses
import sys
from collections.abc import Iterable

from scaling.report import Report


@dataclasses.dataclass(frozen=True)
class Options:
    binary: str
    is_quick: bool
    # The names of the selected rows. Empty selects all.
    rows: frozenset[str]

    def selected(self, names: Iterable[str]) -> list[str]:
        return [name for name in names if not self.rows or name in self.rows]


@dataclasses.dataclass
class Results(Report):
    """Tables with the goals beside the figures, and the rows that have failed."""

    failures: list[tuple[str, str]] = dataclasses.field(default_factory=list)

    def verdict(self, goal: str, *, is_met: bool) -> str:
        """Records the outcome of a goal, and returns the text of its cell."""
        self.is_met &= is_met
        return f"{goal}: {'met' if is_met else '**missed**'}"

    def failed(self, row: str, error: Exception) -> str:
        """Records the failure of a row, and returns the text of its cell."""
        reason = " ".join((str(error) or repr(error)).replace("|", "/").split())
        print(f"failed: {row}: {reason}", file=sys.stderr)
        self.failures.append((row, reason))
        return "**failed**"

    def finish(self) -> None:
        if self.failures:
            self.table("Failed rows", ("row", "reason"), self.failures)
