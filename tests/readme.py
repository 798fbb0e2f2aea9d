#!/usr/bin/env python3
"""Runs the commands in the manual against the built binary, and compares their output with the manual.

    readme.py [--binary PATH] [PAGE...]

The manual consists of README.md, docs/README.md, and the pages that docs/README.md links to, in that order. All pages share
one local cluster. It restarts only if a page starts or stops a cluster.

- `bash` blocks run as one script and must exit with code 0. If a block starts a node in the foreground, the node gets free
  ports, and is stopped with SIGTERM when it responds.
- `console` blocks run command by command (lines with `$ `), and their output is compared line by line. Numbers, hashes,
  sizes and times may differ. A line `...` matches any lines.
- `yaml` blocks must pass `config check`, except for scenarios of the simulator.
- Blocks that need a Docker engine are listed, but not run: tests/containers.py and chaos/smoke.sh cover them.
  tests/prometheus.py covers the runbooks, whose commands need alerts in Prometheus.
- README.md must link to docs/README.md, which must link to every page under docs/. A link to the directory of decisions
  covers its pages.
- `make` is a replacement that does not compile. `build` does nothing, `run-local` and `stop-local` use this binary, and the
  targets in TARGETS_NOT_RUN must only exist.
- Links to files and headings in README.md and the other documents must be valid.
- Only CHANGELOG.md may name a commit, or a protocol version below 20.
- The functions that docs/internals/architecture.md lists must be in the files that it names.
- The fields and defaults in docs/configuration.md must match `config print`.

Small replacements are used for grpcurl, redis-cli, jq and go if they are not installed. If the manual's ports are in use,
other ports are used.
"""

import argparse
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request

sys.dont_write_bytecode = True

import run  # noqa: E402

ROOT = run.ROOT
README, INDEX = ROOT / "README.md", ROOT / "docs" / "README.md"
RUNBOOKS, DECISIONS = ROOT / "docs" / "runbooks.md", ROOT / "docs" / "decisions"
DOCUMENTS = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", *(
    str(path.relative_to(ROOT)) for pattern in ("bench/*.md", "chaos/*.md", "docs/**/*.md", "sim/**/*.md")
    for path in sorted(ROOT.glob(pattern)))]
# An abbreviated commit, or a version below 20 of the protocol between nodes.
HISTORY = re.compile(r"(?:`|commit )(?=[a-f]*\d)(?=\d*[a-f])[0-9a-f]{7,8}\b|\bprotocol (?:version )?1?\d\b", re.IGNORECASE)
MANUAL = (ROOT / "docs", ROOT / "docs" / "internals", ROOT / "chaos")
# `sim` is too slow, and `test` would run this check recursively.
TARGETS_NOT_RUN = {"sim", "test"}
# Commands that clone the repository. They are skipped.
LINES_DONE = re.compile(r"^(git clone .*|cd shard-cache)$", re.MULTILINE)
SERVER = re.compile(r"^(\w+=\S+ )*\./shard-cache( serve)?( -.*)?$")
JOINS = "--seed localhost:7946"
NEEDS_CLUSTER = re.compile(r"localhost:|redis-cli |\./shard-cache (get|set|del|cluster|ring|healthcheck|local) ")
BLOCK = re.compile(r"^( *)```(\w+)\n(.*?)^\1```$", re.MULTILINE | re.DOTALL)
NEEDS_PROFILER = re.compile(r"/debug/pprof/(profile|heap)")
NEEDS_ENGINE = re.compile(r"^(\$ )?(docker-compose|docker|make docker|make containers|make chaos-smoke|chaos/\S+)\b",
                          re.MULTILINE)
LINK = re.compile(r"\]\(([^)#\s]*)(?:#([^)\s]*))?\)")
HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)
SCENARIO = re.compile(r"^faults:", re.MULTILINE)
# Stop commands that hang. Long enough for a busy machine.
BLOCK_TIMEOUT_SECONDS, SERVER_TIMEOUT_SECONDS = 1200, 120
# The default timeout of requests: the maximum that a node allows.
REQUEST_TIMEOUT = "30s"
GRPC_BASE, GOSSIP_BASE, COLLECTOR, NODES = 8080, 7946, 4317, 3

MAKE = """#!/usr/bin/env bash
set -euo pipefail
for target in "$@"; do
    grep -q "^$target:" {makefile} || {{ echo "make: no target $target" >&2; exit 2; }}
    case "$target" in
        build) ;;
        run-local) ./shard-cache local up -n {nodes} --base-port {grpc} --gossip-base-port {gossip} \\
                       -- --set server.limits.request_timeout={patience}
                   ./shard-cache local demo ;;
        stop-local) ./shard-cache local down ;;
        {not_run}) echo "make $target: not run by this check" ;;
        *) echo "make $target: not supported by this check; see TARGETS_NOT_RUN" >&2; exit 2 ;;
    esac
done
"""
REDIS_CLI = """#!/bin/sh
exec {real} --no-raw "$@"
"""
# Supports one command per call, and only the reply types that the manual uses.
REDIS_CLI_STAND_IN = """#!{python}
import socket
import sys

port, words = int(sys.argv[2]), [word.encode() for word in sys.argv[3:]]
assert sys.argv[1] == "-p", sys.argv
with socket.create_connection(("localhost", port)) as connection, connection.makefile("rb") as answers:
    connection.sendall(b"*%d\\r\\n" % len(words) + b"".join(b"$%d\\r\\n%s\\r\\n" % (len(word), word) for word in words))
    line = answers.readline().decode().rstrip()
    if line[0] == "$" and line != "$-1":
        print('"' + answers.read(int(line[1:])).decode() + '"')
    else:
        print(dict([("+", line[1:]), (":", "(integer) " + line[1:]), ("$", "(nil)"), ("-", "(error) " + line[1:])])[line[0]])
"""
GRPCURL = """#!{python}
import sys
sys.dont_write_bytecode = True
sys.path.insert(0, {contract!r})
import check
arguments = [argument for argument in sys.argv[1:] if argument != "-plaintext"]
data = "{{}}"
if "-d" in arguments:
    at = arguments.index("-d")
    data = arguments[at + 1]
    del arguments[at:at + 2]
host, port = arguments[0].rsplit(":", 1)
node = check.Node(arguments[0], host, int(port), 0)
client = check.ReflectionClient([node])
client.connect(node)
print(client.call(node, arguments[1], data))
"""
# Replaces `go tool pprof URL`: downloads the profile.
GO = """#!/usr/bin/env bash
set -euo pipefail
curl -fsS --max-time 100 --output /dev/null "${@: -1}"
"""
JQ = '#!/bin/sh\nexec python3 -m json.tool\n'


def ports_are_free(grpc: int, gossip: int) -> bool:
    """Whether a local cluster can use these ports."""
    wanted = [(socket.SOCK_STREAM, grpc + step) for step in range(2 * NODES)]
    wanted += [(kind, gossip + step) for step in range(NODES) for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM)]
    held = []
    try:
        for kind, port in wanted:
            held.append(socket.socket(socket.AF_INET, kind))
            if kind == socket.SOCK_STREAM:
                held[-1].setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            held[-1].bind(("127.0.0.1", port))
        return True
    except OSError:
        return False
    finally:
        for one in held:
            one.close()


def choose_ports() -> tuple[int, int]:
    for grpc, gossip in [(GRPC_BASE, GOSSIP_BASE), *((base, base + 20) for base in range(18080, 28080, 100))]:
        if ports_are_free(grpc, gossip):
            return grpc, gossip
    raise SystemExit("no free ports")


def masked(line: str) -> str:
    """Replaces the parts of a line that differ between runs by #."""
    def mask(token: str) -> str:
        return "#" if re.search(r"\d", token) or re.fullmatch(r"-|\(?([KMGT]i)?B\)?", token) else token
    return " ".join(mask(token) for token in line.split())


def matches(expected: list[str], printed: list[str]) -> bool:
    if not expected:
        return not printed
    if expected[0] == "...":
        return any(matches(expected[1:], printed[skip:]) for skip in range(len(printed) + 1))
    return bool(printed) and expected[0] == printed[0] and matches(expected[1:], printed[1:])


class Stage:
    """A directory that looks like the repository after `make build`, and its local cluster."""

    def __init__(self, folder: pathlib.Path, binary: pathlib.Path) -> None:
        self.grpc, self.gossip = choose_ports()
        # A dummy trace collector that accepts connections and never reads.
        self.collector = socket.create_server(("127.0.0.1", 0))
        self.folder = folder / "shard-cache"
        self.folder.mkdir()
        (self.folder / "shard-cache").symlink_to(binary)
        shutil.copytree(ROOT / "deploy", self.folder / "deploy")
        tools = folder / "tools"
        tools.mkdir()
        environment = {name: text for name, text in os.environ.items() if not name.startswith("SHARD_CACHE")}
        # curl fails on status codes of 400 and above, and prints no progress bar.
        (folder / ".curlrc").write_text("fail\nsilent\nshow-error\n")
        self.environment = {**environment, "PATH": f"{tools}:{environment['PATH']}", "CURL_HOME": str(folder),
                            "SHARD_CACHE_TIMEOUT": REQUEST_TIMEOUT, "SHARD_CACHE_LOCAL_TIMEOUT": "10m"}
        if self.grpc != GRPC_BASE:
            print(f"the manual's ports are taken: using {self.grpc} and {self.gossip} onwards")
            self.environment |= {
                "SHARD_CACHE_ENDPOINT": f"localhost:{self.grpc}",
                "SHARD_CACHE_HTTP_ENDPOINT": f"localhost:{self.grpc + 1}",
                "SHARD_CACHE_GOSSIP_PORT": str(self.gossip),
            }
        self.add_tool(tools / "make", MAKE.format(
            makefile=ROOT / "Makefile", nodes=NODES, grpc=self.grpc, gossip=self.gossip, patience=REQUEST_TIMEOUT,
            not_run="|".join(sorted(TARGETS_NOT_RUN))))
        if shutil.which("grpcurl") is None:
            self.add_tool(tools / "grpcurl", GRPCURL.format(
                python=run.python_with_packages(), contract=str(ROOT / "tests" / "contract")))
        redis_cli = shutil.which("redis-cli")
        self.add_tool(tools / "redis-cli", REDIS_CLI.format(real=redis_cli) if redis_cli else
                      REDIS_CLI_STAND_IN.format(python=sys.executable))
        # pprof stores downloaded profiles here.
        self.environment["PPROF_TMPDIR"] = str(folder / "profiles")
        # Go compiles pprof at its first use. With cgo, that needs the C compiler for which Go was packaged.
        self.environment["CGO_ENABLED"] = "0"
        if shutil.which("go") is None:
            self.add_tool(tools / "go", GO)
        if shutil.which("jq") is None:
            self.add_tool(tools / "jq", JQ)

    @staticmethod
    def add_tool(path: pathlib.Path, text: str) -> None:
        path.write_text(text)
        path.chmod(0o755)

    def with_ports(self, text: str, grpc: int, gossip: int) -> str:
        def moved(found: re.Match[str]) -> str:
            port = int(found[0])
            if port == COLLECTOR:
                return str(self.collector.getsockname()[1])
            return str(port - GRPC_BASE + grpc if port >= GRPC_BASE else port - GOSSIP_BASE + gossip)
        return re.sub(rf"\b(808[0-5]|794[6-8]|{COLLECTOR})\b", moved, text)

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        script = self.with_ports(script, self.grpc, self.gossip)
        return subprocess.run(["bash", "-euo", "pipefail", "-c", script], cwd=self.folder, env=self.environment,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                              timeout=BLOCK_TIMEOUT_SECONDS, check=False)

    def has_cluster(self) -> bool:
        return (self.folder / ".local").exists()

    def start_cluster(self) -> None:
        if not self.has_cluster():
            done = self.run("make run-local")
            if done.returncode != 0:
                raise SystemExit(f"the local cluster did not start:\n{done.stdout}")

    def takes_profiles(self) -> bool:
        """Whether the binary was built with the feature `profiling`."""
        self.start_cluster()
        request = "curl --no-fail -o profile -w '%{http_code}' localhost:8081/debug/pprof/heap"
        return self.run(request).stdout != "501"

    def stop_cluster(self) -> None:
        if self.has_cluster():
            self.run("make stop-local")


def check_bash(stage: Stage, text: str) -> str | None:
    """Runs a bash block. Returns an error message if it fails."""
    text = LINES_DONE.sub("", text)
    commands = [line for line in text.splitlines() if line.strip() and not line.startswith("#")]
    if len(commands) == 1 and SERVER.match(commands[0]):
        return check_server(stage, commands[0])
    if "make run-local" in text:
        stage.stop_cluster()
    elif NEEDS_CLUSTER.search(text):
        stage.start_cluster()
    done = stage.run(text)
    return None if done.returncode == 0 else f"exit code {done.returncode}:\n{done.stdout}"


def check_server(stage: Stage, command: str) -> str | None:
    """Starts a node, waits until it responds, and stops it gracefully. If its seed is the local cluster, it must join."""
    joins = JOINS in command
    if joins:
        stage.start_cluster()
    grpc, gossip = choose_ports()
    if joins:
        own = {"grpc": grpc, "http": grpc + 1, "gossip": gossip}
        command = re.sub(r"--(\w+)-port \d+", lambda flag: f"--{flag[1]}-port {own[flag[1]]}", command)
        command = command.replace(JOINS, f"--seed localhost:{stage.gossip}")
    else:
        command = stage.with_ports(command, grpc, gossip)
    environment = {**stage.environment, "SHARD_CACHE_GRPC_PORT": str(grpc), "SHARD_CACHE_HTTP_PORT": str(grpc + 1),
                   "SHARD_CACHE_GOSSIP_PORT": str(gossip)}
    # The command may start with variable assignments, which `exec` needs `env` for.
    script = f"exec env {command}"
    with tempfile.TemporaryFile("w+") as log:
        server = subprocess.Popen(["bash", "-c", script], cwd=stage.folder, env=environment, stdout=log,
                                  stderr=subprocess.STDOUT)
        try:
            deadline = time.monotonic() + SERVER_TIMEOUT_SECONDS
            while not is_healthy(grpc + 1, NODES + 1 if joins else 1):
                if server.poll() is not None or time.monotonic() > deadline:
                    log.seek(0)
                    return f"the node does not respond:\n{log.read()}"
                time.sleep(0.1)
            server.send_signal(signal.SIGTERM)
            code = server.wait(timeout=SERVER_TIMEOUT_SECONDS)
            return None if code == 0 else f"exit code {code} after SIGTERM"
        finally:
            if server.poll() is None:
                server.kill()
                server.wait()


def is_healthy(port: int, members: int) -> bool:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/health", timeout=2) as answer:
            return bool(answer.status == 200 and json.load(answer)["members_alive"] >= members)
    except OSError:
        return False


def check_console(stage: Stage, text: str) -> str | None:
    steps: list[tuple[str, list[str]]] = []
    for line in text.splitlines():
        if line.startswith("$ "):
            steps.append((line[2:], []))
        elif steps:
            steps[-1][1].append(line)
    if steps and "make run-local" in steps[0][0]:
        stage.stop_cluster()
    elif NEEDS_CLUSTER.search(text):
        stage.start_cluster()
    for command, expected in steps:
        done = stage.run(command)
        if done.returncode != 0:
            return f"`{command}`: exit code {done.returncode}:\n{done.stdout}"
        wanted = [masked(line) for line in expected if line.strip()]
        printed = [masked(line) for line in done.stdout.splitlines() if line.strip()]
        if not matches(wanted, printed):
            return f"`{command}` has different output:\n{done.stdout}"
    return None


def check_yaml(stage: Stage, text: str) -> str | None:
    file = stage.folder / "block.yaml"
    file.write_text(text)
    done = stage.run("./shard-cache config check block.yaml")
    return None if done.returncode == 0 else done.stdout


def anchors(path: pathlib.Path) -> set[str]:
    """The anchors that GitHub generates for the headings of a document."""
    headings = HEADING.findall(path.read_text())
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def broken_links() -> list[str]:
    broken = []
    for document in DOCUMENTS:
        path = ROOT / document
        if not path.exists():
            broken.append(f"{document} is missing")
            continue
        for target, anchor in LINK.findall(path.read_text()):
            leads_to = path.parent / target if target else path
            if "://" in target:
                continue
            if not leads_to.exists():
                broken.append(f"{document}: link to {target}, which does not exist")
            elif anchor and anchor not in anchors(leads_to):
                broken.append(f"{document}: link to {target}#{anchor}, but that heading does not exist")
    return broken


def history_outside_changelog() -> list[str]:
    return [f"{document}: {found.strip('`')} belongs only in the changelog" for document in DOCUMENTS
            if document != "CHANGELOG.md" for found in HISTORY.findall((ROOT / document).read_text())]


def missing_functions() -> list[str]:
    """Functions that docs/internals/architecture.md lists, but that are not in the file that it names."""
    page = ROOT / "docs" / "internals" / "architecture.md"
    named = re.findall(r"`(\w+)` in \[([^]]+)\]", page.read_text())
    missing = [f"{page.name}: {file} has no function `{name}`" for name, file in named
               if not re.search(rf"\bfn {name}\b", (ROOT / file).read_text())]
    return missing if named else [f"{page.name}: lists no functions"]


def linked(document: pathlib.Path) -> list[pathlib.Path]:
    """The files and directories that a document links to, in order."""
    return [(document.parent / target).resolve() for target, _ in LINK.findall(document.read_text()) if target]


def manual() -> list[pathlib.Path]:
    """README.md, docs/README.md, and the pages in docs/ and chaos/ that docs/README.md links to, in order."""
    pages = [path for path in linked(INDEX) if path.parent in MANUAL and path.suffix == ".md" and path != RUNBOOKS]
    return list(dict.fromkeys([README, INDEX, *pages]))


def pages_without_link() -> list[str]:
    """Pages under docs/ that are not linked from docs/README.md."""
    missing = [] if INDEX in linked(README) else ["README.md does not link to docs/README.md"]
    named = {INDEX, *linked(INDEX)}
    if DECISIONS in named:
        named.update(DECISIONS.glob("*.md"))
    return missing + [f"docs/README.md does not link to {page.relative_to(ROOT)}"
                      for page in sorted((ROOT / "docs").rglob("*.md")) if page not in named]


def wrong_defaults(stage: Stage) -> list[str]:
    """Rows of the table of limits in docs/configuration.md with an unknown field or a wrong default."""
    printed = stage.run("env -u SHARD_CACHE_GOSSIP_PORT ./shard-cache config print -o json")
    if printed.returncode != 0:
        return [f"config print: exit code {printed.returncode}:\n{printed.stdout}"]
    config, wrong = json.loads(printed.stdout)["config"], []
    table = (ROOT / "docs" / "configuration.md").read_text()
    rows = re.findall(r"^\| `([\w.]+)` \|[^|]*\| ([^|]*?) \|", table, re.MULTILINE)
    for field, shown in rows:
        value = config
        for name in field.split("."):
            value = value.get(name, "no such field") if isinstance(value, dict) else "no such field"
        default = "not set" if value is None else value if isinstance(value, str) else json.dumps(value)
        default = default or "empty"
        if default != shown and "." in field:
            wrong.append(f"docs/configuration.md: {field} is {default}, not {shown}")
    return wrong if rows else ["docs/configuration.md: no table of limits found"]


def built_binary() -> pathlib.Path:
    # Use the same command as tests/run.py, so that nothing is compiled twice.
    subprocess.run([run.CARGO, "test", *run.BUILD, "--no-run", "--quiet"], cwd=ROOT, check=True)
    return run.binary()


def reason_not_to_run(stage: Stage, kind: str, text: str) -> str | None:
    if NEEDS_ENGINE.search(text):
        return "it needs a Docker engine"
    if kind == "yaml" and SCENARIO.search(text):
        return "it is a simulator scenario"
    if NEEDS_PROFILER.search(text) and not stage.takes_profiles():
        return "this build has no profiling (tests/profiles.py covers it)"
    return None


def check_page(stage: Stage, page: pathlib.Path) -> tuple[int, list[str]]:
    """Returns the number of blocks that passed, and the errors of the others."""
    checks = {"bash": check_bash, "console": check_console, "yaml": check_yaml}
    document, passed = page.read_text(), 0
    failures: list[str] = []
    for block in BLOCK.finditer(document):
        indent, kind, text = block.groups()
        if kind not in checks:
            continue
        place = f"{page.relative_to(ROOT)}:{document.count(chr(10), 0, block.start()) + 1}"
        if reason := reason_not_to_run(stage, kind, text):
            print(f"{place} ({kind}): not run, {reason}", flush=True)
            continue
        text = "".join(row.removeprefix(indent) for row in text.splitlines(keepends=True))
        try:
            failure = checks[kind](stage, text)
        except subprocess.TimeoutExpired as expired:
            failure = f"timed out after {expired.timeout:.0f} s"
        print(f"{place} ({kind}): {'FAILED' if failure else 'ok'}", flush=True)
        if failure:
            failures.append(f"{place}: {failure}")
        else:
            passed += 1
    return passed, failures


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, help="the binary; default: an unoptimised build")
    parser.add_argument("pages", metavar="PAGE", type=pathlib.Path, nargs="*", help="check only these pages")
    arguments = parser.parse_args()
    binary = (arguments.binary or built_binary()).resolve()
    version = subprocess.run([binary, "version", "-o", "json"], check=True, capture_output=True, text=True)
    if json.loads(version.stdout)["features"]:
        raise SystemExit(f"{binary} is built with test features: {version.stdout}")
    pages = manual()
    failures, passed = broken_links() + history_outside_changelog() + pages_without_link() + missing_functions(), 0
    with tempfile.TemporaryDirectory(prefix="shard-cache-readme-") as folder:
        stage = Stage(pathlib.Path(folder), binary)
        try:
            failures += wrong_defaults(stage)
            for page in [path.resolve() for path in arguments.pages] or pages:
                right, wrong = check_page(stage, page)
                passed += right
                failures += wrong
        finally:
            stage.stop_cluster()
            stage.collector.close()
    for failure in failures:
        print(f"problem: {failure}", file=sys.stderr)
    print(f"not run: make {' '.join(sorted(TARGETS_NOT_RUN))}")
    print(f"{passed} passed, {len(failures)} failed")
    return 1 if failures or passed == 0 else 0


if __name__ == "__main__":
    sys.exit(main())
