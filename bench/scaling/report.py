"""The output of a run: Markdown tables, and the goals."""

import contextlib
import dataclasses
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Sequence

import servers
from clustering.systems import ROW_ERRORS

# Exit codes.
MISSED, FAILED = 1, 2
# The errors that fail one part of a run.
PART_ERRORS = (OSError, RuntimeError, ValueError, KeyError, ZeroDivisionError, subprocess.SubprocessError, *ROW_ERRORS)


def markdown(title: str, columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [f"| {' | '.join(row)} |" for row in (columns, *rows)]
    lines.insert(1, "|" + "---|" * len(columns))
    return f"\n## {title}\n\n" + "".join(f"{line}\n" for line in lines)


@dataclasses.dataclass(frozen=True)
class Goal:
    """A figure with its goal, as the cells of a table."""

    name: str
    value: str
    # The same figure with default settings, which has no goal.
    default: str
    goal: str
    is_met: bool


@dataclasses.dataclass
class Report:
    """Prints each table when it is complete. `text` is the result page, which omits the goals."""

    text: str = ""
    goals: list[Goal] = dataclasses.field(default_factory=list)
    # The parts and rows that have failed or are skipped, each with the reason.
    failures: list[tuple[str, str]] = dataclasses.field(default_factory=list)
    skipped: list[tuple[str, str]] = dataclasses.field(default_factory=list)

    def table(self, title: str, columns: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
        part = markdown(title, columns, rows)
        print(part, end="", flush=True)
        self.text += part

    def at_most(self, name: str, value: float, limit: float, default: float | None = None) -> None:
        self.goal(name, value, f"at most {limit:g}", default, is_met=value <= limit)

    def at_least(self, name: str, value: float, limit: float, default: float | None = None) -> None:
        self.goal(name, value, f"at least {limit:g}", default, is_met=value >= limit)

    def goal(self, name: str, value: float, goal: str, default: float | None, *, is_met: bool) -> None:
        self.goals.append(Goal(name, str(value) if isinstance(value, int) else f"{value:.2f}",
                               "" if default is None else f"{default:.2f}", goal, is_met))

    def failed(self, name: str, error: Exception) -> str:
        """Records the failure of a part or a row, and returns the text of its cell."""
        output = error.stderr or error.stdout if isinstance(error, subprocess.CalledProcessError) else None
        print(f"failed: {name}: {error!r} {output or ''}", file=sys.stderr)
        self.failures.append((name, reason(error)))
        return "**failed**"

    @contextlib.contextmanager
    def part(self, name: str) -> Iterator[None]:
        """If the block fails or lacks a tool, records the reason and lets the run continue."""
        began = time.monotonic()
        try:
            yield
        except servers.AbsentError as error:
            print(f"skipped {name}: {error}", file=sys.stderr)
            self.skipped.append((name, reason(error)))
        except PART_ERRORS as error:
            self.failed(name, error)
        print(f"{name} took {time.monotonic() - began:.0f} s", file=sys.stderr)

    def finish(self) -> int:
        """Prints the goals, and returns the exit code of the run."""
        if self.failures or self.skipped:
            self.table("Not measured", ("part or row", "reason"), self.failures + self.skipped)
        if self.goals:
            print(markdown("Goals", ("figure", "value", "goal", "outcome"),
                           ((it.name, it.value, it.goal, "met" if it.is_met else "MISSED") for it in self.goals)), end="")
        if self.failures:
            return FAILED
        if self.skipped:
            return servers.SKIPPED
        return 0 if all(it.is_met for it in self.goals) else MISSED


def reason(error: Exception) -> str:
    """The text of an error for a cell. It omits a command's arguments, which contain local paths."""
    if isinstance(error, subprocess.CalledProcessError):
        return f"a command exited with code {error.returncode}"
    return " ".join((str(error) or repr(error)).replace("|", "/").split())
