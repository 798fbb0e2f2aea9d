#!/usr/bin/env python3
"""Runs programs that use Redis with shard-cache: caches, rate limiters, sessions, queues and data structures in Python,
PHP and Ruby.

    programs.py [--binary PATH] [--nodes 3] [--only PATTERN]

The examples follow the first steps in the documentation of each library. With several nodes, each command of a program
goes to the next node, and the programs in libraries.py run, too. The programs in messaging.py connect to the nodes
directly. Installs the packages into the target directory. Exits with code 77 if one is not available. Prints one line
per check, then "N passed, M failed".
"""

import contextlib
import dataclasses
import os
import pathlib
import subprocess
import sys

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import alternate  # noqa: E402
import run  # noqa: E402
import servers  # noqa: E402
from tally import Tally  # noqa: E402

HERE = pathlib.Path(__file__).resolve().parent
# Debian's packages of PHP and Ruby with their Redis clients, and the libraries that they need.
PACKAGES = ("php8.2-cli", "php8.2-common", "php8.2-igbinary", "php8.2-redis", "ruby3.1", "libruby3.1", "ruby-redis",
            "ruby-redis-store", "libargon2-1", "libgmp10", "libicu72", "libpcre2-8-0", "libsodium23", "libxml2")


@dataclasses.dataclass(frozen=True)
class Program:
    """A command, and the additional environment variables that it needs."""

    command: list[str]
    variables: dict[str, str]


def python(name: str, packages: str, requirements: str) -> Program:
    """A Python program of this directory, in the virtual environment `packages`."""
    interpreter = run.virtual_environment(servers.TOOLS / packages, HERE / requirements)
    return Program([str(interpreter), str(HERE / name), "--only"], {})


def php_and_ruby(name: str) -> tuple[Program, Program]:
    """The programs NAME.php and NAME.rb of this directory. Unpacks the packages without installing them."""
    root = servers.TOOLS / "programs"
    if not root.exists():
        servers.fetch(root, PACKAGES, "php8.2-redis_*")
    libraries = next(root.glob("usr/lib/*-linux-gnu*"))
    extensions = next(root.glob("usr/lib/php/2*"))
    php = [str(root / "usr/bin/php8.2"), "-n", "-d", f"extension_dir={extensions}", "-d", "extension=igbinary.so",
           "-d", "extension=redis.so", str(HERE / f"{name}.php")]
    gems = root.glob("usr/share/rubygems-integration/all/gems/*/lib")
    paths = [*gems, root / "usr/lib/ruby/3.1.0", libraries / "ruby/3.1.0"]
    ruby = [str(root / "usr/bin/ruby3.1"), "--disable-gems", *(f"-I{path}" for path in paths),
            str(HERE / f"{name}.rb")]
    variables = {"LD_LIBRARY_PATH": ":".join([str(libraries), os.environ.get("LD_LIBRARY_PATH", "")]).rstrip(":")}
    return Program(php, variables), Program(ruby, variables)


def main() -> int:
    arguments = servers.arguments(__doc__)
    try:
        php, ruby = php_and_ruby("examples")
        examples = python("examples.py", "redis-programs", "requirements-programs.txt")
        programs = {"Python": examples, "PHP": php, "Ruby": ruby}
        if arguments.nodes > 1:
            programs["the clients for Python"] = python("libraries.py", "redis-requirements", "requirements.txt")
        messaging = programs["messaging"] = python("messaging.py", "redis-messaging", "requirements-messaging.txt")
        if arguments.itself:
            servers.Redis()
    except (servers.AbsentError, subprocess.CalledProcessError) as error:
        print(f"skipped: {error}", file=sys.stderr)
        return servers.SKIPPED
    tally = Tally()
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(servers.chosen(arguments))
        entry = stack.enter_context(alternate.alternating(nodes)) if len(nodes) > 1 else nodes[0]
        for language, program in programs.items():
            addresses = [f"{host}:{port}" for host, port in (nodes if program is messaging else [entry])]
            done = subprocess.run([*program.command, arguments.only, *addresses], check=False, stdout=subprocess.PIPE,
                                  text=True, env=os.environ | program.variables, timeout=servers.COMMAND_SECONDS)
            *lines, summary = done.stdout.splitlines() or [""]
            print("\n".join(lines), flush=True)
            tally.add(language, summary)
    print(f"{tally.passed} passed, {tally.failed} failed")
    return 1 if tally.failed or not tally.passed else 0


if __name__ == "__main__":
    sys.exit(main())
