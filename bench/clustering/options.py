"""The options of a run."""

import dataclasses
from collections.abc import Iterable


@dataclasses.dataclass(frozen=True)
class Options:
    binary: str
    is_quick: bool
    # The names of the selected rows. Empty selects all.
    rows: frozenset[str]

    def selected(self, names: Iterable[str]) -> list[str]:
        return [name for name in names if not self.rows or name in self.rows]
