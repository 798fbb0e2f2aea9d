#!/usr/bin/env python3
"""Tests how `make full` and `make measure` resume. Uses a scratch repository with the real Makefile, in which the parts
only log their names. The last line is "N passed, M failed".
"""

import functools
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parent / "redis"))

import full  # noqa: E402
from tally import equal, run_checks  # noqa: E402

# Replaces the recipes of all parts. A part executes the file target/NAME, if it exists.
RECIPES = f"""
build docker deb:
\t@:
{" ".join(full.PARTS)} fmt-check lint:
\t@echo $@ >>target/log; [ ! -e target/$@ ] || sh target/$@ $(OR_SKIPPED)
"""


def make(root: pathlib.Path, *arguments: str, passes: bool = True) -> list[str]:
    """Returns the parts that ran."""
    (root / "target/log").write_text("")
    environment = {name: os.environ[name] for name in os.environ if name in ("PATH", "HOME") or name.startswith("RUSTUP")}
    done = subprocess.run(["make", f"PYTHON={sys.executable}", *arguments], cwd=root, env=environment, check=False,
                          capture_output=True, text=True, start_new_session=True)
    assert (done.returncode == 0) == passes, done.stdout + done.stderr
    return (root / "target/log").read_text().split()


def an_interrupted_run_resumes(root: pathlib.Path) -> None:
    (root / "target/sim").write_text("kill -INT 0")
    equal(make(root, "full", "PARTS=race sim model", passes=False), ["race", "sim"])
    (root / "target/sim").unlink()
    equal(make(root, "full", "PARTS=race sim model"), ["sim", "model"])
    equal(make(root, "full", "PARTS=sim"), [])
    equal(make(root, "full", "PARTS=sim", "ANEW=1"), ["sim"])


def changed_inputs_repeat_a_part(root: pathlib.Path) -> None:
    equal(make(root, "full", "PARTS=test fuzz", "MINUTES=1"), ["test", "fuzz"])
    equal(make(root, "full", "PARTS=test fuzz"), ["test", "fuzz"])
    (root / "README.md").write_text("new")
    equal(make(root, "full", "PARTS=test fuzz"), ["test"])
    (root / "lib.rs").write_text("new")
    equal(make(root, "full", "PARTS=test fuzz"), ["test", "fuzz"])


def failed_and_skipped_checks_run_again(root: pathlib.Path) -> None:
    (root / "target/race").write_text("exit 1")
    (root / "target/sim").write_text("exit 77")
    for _ in range(2):
        equal(make(root, "full", "PARTS=race sim", passes=False), ["race", "sim"])


def a_missed_goal_stays_missed_and_fails_only_measure(root: pathlib.Path) -> None:
    (root / "target/cost").write_text("exit 1")
    assert "cost" in make(root, "measure", passes=False)
    equal(make(root, "measure", passes=False), [])
    equal({*make(root, "full")} & {"sim", *full.MEASUREMENTS}, {"sim"})


def in_scratch_repository(test: Callable[[pathlib.Path], None]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        root = pathlib.Path(folder)
        (root / "target").mkdir()
        (root / "tests").mkdir()
        for file in (full.ROOT / ".gitignore", *full.ROOT.glob("tests/*.py")):
            shutil.copy(file, root / file.relative_to(full.ROOT))
        (root / "Makefile").write_text((full.ROOT / "Makefile").read_text() + RECIPES)
        for command in ("init", "-c user.name=test -c user.email=test@localhost commit --allow-empty -m empty"):
            subprocess.run(["git", *command.split()], cwd=root, env={"PATH": os.environ["PATH"]}, check=True,
                           capture_output=True)
        test(root)


if __name__ == "__main__":
    tests = (an_interrupted_run_resumes, changed_inputs_repeat_a_part, failed_and_skipped_checks_run_again,
             a_missed_goal_stays_missed_and_fails_only_measure)
    sys.exit(run_checks([(it.__name__, functools.partial(in_scratch_repository, it)) for it in tests], "", lambda: None))
