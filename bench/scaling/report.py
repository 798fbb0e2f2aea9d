"""The output of a run: Markdown tables, and the goals."""

import dataclasses
from collections.abc import Iterable, Sequence


@dataclasses.dataclass
class Report:
    """Prints each part when it is complete, and keeps the text."""

    text: str = ""
    goals: list[tuple[str, ...]] = dataclasses.field(default_factory=list)
    is_met: bool = True

    def table(self, title: str, columns: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
        lines = [f"| {' | '.join(row)} |" for row in (columns, *rows)]
        lines.insert(1, "|" + "---|" * len(columns))
        part = f"\n## {title}\n\n" + "".join(f"{line}\n" for line in lines)
        print(part, end="", flush=True)
        self.text += part

    def at_most(self, name: str, value: float, limit: float, default: float | None = None) -> None:
        """`default` is the same figure with default settings, which has no goal."""
        self.goal(name, value, f"at most {limit:g}", default, is_met=value <= limit)

    def at_least(self, name: str, value: float, limit: float, default: float | None = None) -> None:
        self.goal(name, value, f"at least {limit:g}", default, is_met=value >= limit)

    def goal(self, name: str, value: float, goal: str, default: float | None, *, is_met: bool) -> None:
        self.goals.append((name, str(value) if isinstance(value, int) else f"{value:.2f}", goal, "yes" if is_met else "no",
                           "" if default is None else f"{default:.2f}"))
        self.is_met &= is_met

    def finish(self) -> None:
        self.table("Goals", ("figure", "value", "goal", "met", "with default settings"), self.goals)
