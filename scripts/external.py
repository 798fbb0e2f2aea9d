#!/usr/bin/env python3
"""Runs the linters for languages other than Rust. Reports missing tools; in CI, a missing tool is a failure."""

import os
import pathlib
import shutil
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent
sys.dont_write_bytecode = True
sys.path.insert(0, str(ROOT / "tests"))

import run  # noqa: E402

REQUIREMENTS = ROOT / "scripts" / "requirements.txt"
VENV = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "python-checks"


def python_checks() -> str:
    """The directory of the linters that are Python packages, in their virtual environment."""
    return str(run.virtual_environment(VENV, REQUIREMENTS).parent)


def files(*patterns: str) -> list[str]:
    listed = subprocess.run(["git", "ls-files", *patterns], cwd=ROOT, check=True, capture_output=True, text=True)
    return listed.stdout.split()


def main(scripts: list[str]) -> int:
    checks = {
        "shellcheck": ["shellcheck", *scripts],
        "yamllint": ["yamllint", "--strict", "-d", "{extends: default, rules: {line-length: {max: 120},"
                     " document-start: disable, comments: {min-spaces-from-content: 1},"
                     # The example has a section whose fields are all comments.
                     " comments-indentation: {ignore: deploy/example.config.yaml}}}", *files("*.yaml", "*.yml")],
        "ruff": ["ruff", "check", "--quiet"],
        "oxlint": ["oxlint", "--quiet", "--deny-warnings", *files("*.js")],
        "mypy": ["mypy", "--no-error-summary"],
        "kubectl": ["python", "scripts/manifests.py"],
    }
    failed: list[str] = []
    absent: list[str] = []
    tools = os.environ["PATH"]
    try:
        tools = f"{python_checks()}:{tools}"
    except (OSError, subprocess.SubprocessError) as error:
        print(f"cannot create the virtual environment for the Python linters: {error}", file=sys.stderr)
    for tool, command in checks.items():
        program = shutil.which(command[0], path=tools)
        if program is None or shutil.which(tool, path=tools) is None:
            absent.append(tool)
            continue
        if subprocess.run([program, *command[1:]], cwd=ROOT, check=False).returncode != 0:
            failed.append(tool)
        else:
            print(f"{tool}: ok")
    if absent:
        run.mark_skipped()
        print(f"skipped because they are not installed: {', '.join(absent)}", file=sys.stderr)
    if failed:
        print(f"failed: {', '.join(failed)}", file=sys.stderr)
    required = os.environ.get("CI") == "true"
    return 1 if failed or (absent and required) else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
