#!/usr/bin/env python3
"""Tests the installation with Cargo, and the client crate as a dependency of another program.

    installed.py

- Installs the node with `cargo install --git URL shard-cache`, and with `cargo install --path .` in a fresh clone. Each
  installed binary must start a local cluster in an empty directory.
- Builds a program outside the repository with the client as a git dependency. It must be able to use that cluster.

Tests the current commit, without uncommitted changes. Compiles without optimisation, because that would take half an hour.
The last line is "N passed, M failed".
"""

import json
import os
import pathlib
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True

import run  # noqa: E402

PROGRAM = run.ROOT / "client" / "examples" / "greeting.rs"
# `cargo add --git` has written this version requirement into the manifests of users, so the client must keep matching it.
MANIFEST = """\
[package]
name = "greeting"
edition = "2024"

[dependencies]
shard-cache-client = {{ git = "{url}", version = "0.1.0" }}
tokio = {{ version = "1", features = ["macros", "rt"] }}
"""
UNOPTIMISED = {"CARGO_PROFILE_RELEASE_OPT_LEVEL": "0", "CARGO_PROFILE_RELEASE_LTO": "off",
               "CARGO_PROFILE_RELEASE_DEBUG": "false"}


def output_of(*command: str | pathlib.Path, folder: pathlib.Path) -> str:
    """Runs a command in this directory, without SHARD_CACHE variables. Returns its output."""
    environment = {name: text for name, text in os.environ.items() if not name.startswith("SHARD_CACHE")} | UNOPTIMISED
    return subprocess.run(command, cwd=folder, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout


def use(program: pathlib.Path, folder: pathlib.Path, greeting: pathlib.Path | None) -> None:
    """Starts a cluster in an empty directory, runs the demo and the example program, and stops the cluster."""
    empty = pathlib.Path(tempfile.mkdtemp(dir=folder))
    try:
        output_of(program, "local", "up", "--ports", "auto", folder=empty)
        output_of(program, "local", "demo", folder=empty)
        if greeting:
            [node, *_] = json.loads(output_of(program, "local", "status", "-o", "json", folder=empty))
            output = output_of(greeting, f"localhost:{node['grpc_port']}", folder=empty)
            if "hello" not in output:
                raise ValueError(f"the example program printed {output!r}")
    finally:
        output_of(program, "local", "down", folder=empty)
    if left := list(empty.iterdir()):
        raise ValueError(f"files left behind: {left}")


def build_greeting(url: str, folder: pathlib.Path) -> pathlib.Path:
    """Compiles the client's example as a separate package."""
    package = folder / "greeting"
    (package / "src").mkdir(parents=True)
    (package / "Cargo.toml").write_text(MANIFEST.format(url=url))
    (package / "src" / "main.rs").write_text(PROGRAM.read_text())
    output_of(run.CARGO, "build", "--quiet", "--target-dir", package / "target", folder=package)
    return package / "target" / "debug" / "greeting"


def main() -> int:
    passed = failed = 0
    with tempfile.TemporaryDirectory(prefix="shard-cache-installed-") as temporary:
        folder = pathlib.Path(temporary)
        clone = folder / "clone"
        output_of("git", "clone", "--quiet", run.ROOT, clone, folder=folder)
        url = clone.as_uri()
        installations: dict[str, list[str]] = {
            f"cargo install --git {url} shard-cache": ["--git", url, "shard-cache"],
            "cargo install --path .": ["--path", str(clone)],
        }
        for what, arguments in installations.items():
            print(f"{what}: compiling", flush=True)
            try:
                root = pathlib.Path(tempfile.mkdtemp(dir=folder))
                # Both installations share a target directory, so that common dependencies are compiled once.
                install: list[str | pathlib.Path] = ["install", "--quiet", "--locked", "--root", root,
                                                     "--target-dir", folder / "target"]
                output_of(run.CARGO, *install, *arguments, folder=folder)
                greeting = build_greeting(url, folder) if "--git" in arguments else None
                use(root / "bin" / "shard-cache", folder, greeting)
            except (OSError, ValueError, subprocess.SubprocessError) as error:
                failed += 1
                print(f"FAILED: {what}: {error}", flush=True)
            else:
                passed += 1
                print(f"ok: {what}", flush=True)
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
