#!/usr/bin/env python3
"""Tests the variants of docker-compose.yml, and deploy/Dockerfile, with the commands of the manual.

    compose_variants.py

Pulls no image. Of the profile `observability`, it therefore starts only the nodes. The base image of deploy/Dockerfile is a
Debian with the Rust toolchain of this machine.

Needs the image of `make docker`, root, a Docker engine on this machine, docker-compose and mmdebstrap. Exit codes: 0 passed,
1 failed, 77 skipped because one of them is missing. Prints one line per check, then "N passed, M failed".
"""

import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager

sys.dont_write_bytecode = True

import run  # noqa: E402
from machines import ROOT, SKIPPED, Checks, absent, debian_image, docker, documented, machine  # noqa: E402

PROJECT = f"shard-cache-variants-{os.getpid()}"
# Long enough to compile the node on a busy machine.
TIMEOUT_SECONDS = 3600
HEALTHY = "./shard-cache cluster health --wait 2m"
# Settings of the base image. The test concerns the Dockerfile, so it saves the time for optimisation and downloads.
BASE_VARIABLES = ("PATH=/toolchain/bin:/usr/bin:/bin CARGO_HOME=/cargo CARGO_NET_OFFLINE=true "
                  "CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_DEBUG=false")
# Sends ten health checks through `channel`, and prints how many of the responses are SERVING.
CALL_NODES = """
check = channel.unary_unary("/grpc.health.v1.Health/Check")
print([check(b"", timeout=60, wait_for_ready=True) for _ in range(10)].count(bytes([8, 1])), "serving")
"""


class Folder:
    """A directory of this machine, in which commands run."""

    def __init__(self, path: pathlib.Path) -> None:
        self.path = path

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        """Runs shell commands until one fails."""
        environment = {name: text for name, text in os.environ.items() if not name.startswith(("SHARD_CACHE", "OTEL"))}
        return subprocess.run(["sh", "-ec", script], cwd=self.path, env=environment | {"COMPOSE_PROJECT_NAME": PROJECT},
                              check=False, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              timeout=TIMEOUT_SECONDS)


@contextmanager
def checkout() -> Iterator[Folder]:
    """A copy of the files that Compose needs. Removes the containers afterwards."""
    with tempfile.TemporaryDirectory(prefix=PROJECT) as temporary:
        folder = Folder(pathlib.Path(temporary))
        shutil.copytree(ROOT / "deploy", folder.path / "deploy")
        shutil.copy(ROOT / "docker-compose.yml", folder.path)
        (folder.path / "shard-cache").symlink_to(ROOT / "shard-cache")
        try:
            yield folder
        finally:
            folder.run("docker-compose --profile scale down --timeout 1")


def inline(beginning: str) -> str:
    """The command in the text of deploy.md that begins with these words."""
    [command] = re.findall(rf"`({re.escape(beginning)}[^`]*)`", (ROOT / "docs" / "deploy.md").read_text())
    return str(command)


def block(page: str, language: str, containing: str) -> str:
    blocks = re.findall(rf"^ *```{language}\n(.*?)^ *```$", (ROOT / "docs" / page).read_text(), re.MULTILINE | re.DOTALL)
    [found] = [it for it in blocks if containing in it]
    return textwrap.dedent(found)


def commented(file: str) -> str:
    """The commands in the comment of a compose file. The test runs as root, and needs no sudo."""
    return "\n".join(re.findall(r"^#   (.*)$", (ROOT / "deploy" / file).read_text(), re.MULTILINE)).replace("sudo ", "")


def check_five_nodes(checks: Checks, on: Folder) -> None:
    five = "for try in $(seq 120); do ./shard-cache cluster status | grep ' 5 up' && break; sleep 1; done"
    checks(on, "the profile scale starts five nodes", f"{inline('docker-compose --profile scale up')}; {five}", " 5 up")
    example = block("api.md", "python", "round_robin")
    example = example.replace("10.0.0.1:8080", "127.0.0.1:8080").replace("10.0.0.2:8080", "127.0.0.1:8082")
    call = shlex.join([str(run.python_with_packages()), "-c", f"import grpc\n{example}{CALL_NODES}"])
    checks(on, "a gRPC client with two addresses survives the loss of the first",
           f"{HEALTHY}; docker-compose kill shardcache-node1; {call}", "10 serving")
    checks(on, "the profile scale stops",
           f'{inline("docker-compose --profile scale down")}; [ -z "$(docker ps -aq --filter name={PROJECT})" ]')


def check_secret(checks: Checks, on: Folder) -> None:
    checks(on, "nodes with a secret form a cluster", f"{commented('secure.compose.yaml')}\n{HEALTHY}")
    stranger = (f"timeout 20 docker run --rm --network {PROJECT}_default shard-cache:latest serve "
                "--seed shardcache-node1:7946 > /dev/null 2>&1 || true")
    checks(on, "they reject a node without the secret", f"{stranger}; curl -fsS localhost:8081/metrics",
           r'shardcache_(peers_refused|gossip_rejected)_total\{reason="plain"\} [1-9]')


def check_clients(checks: Checks, on: Folder) -> None:
    checks(on, "nodes with TLS and users form a cluster", "\n".join([
        *documented("security.md", "A certificate for clients"),
        "./shard-cache user new operator --right admin --users users.yaml > operator.token",
        commented("clients.compose.yaml"),
        f"{HEALTHY} --ca-file tls.crt --token-file operator.token"]))
    checks(on, "they reject a client without a token",
           "curl -s --cacert tls.crt https://localhost:8081/v1/keys/key", "unauthenticated")


def check_observability(checks: Checks, on: Folder) -> None:
    start = block("observability.md", "bash", "--profile observability").strip()
    checks(on, "the nodes of the profile observability start and trace requests",
           f"{start} shardcache-node1 shardcache-node2 shardcache-node3; {HEALTHY}; "
           "curl -fsS -X PUT --data value localhost:8081/v1/keys/key; "
           "curl -fsS 'localhost:8081/metrics?format=openmetrics'", "trace_id=")
    mounted = re.findall(r'"\./(deploy/[^:]+):', (ROOT / "docker-compose.yml").read_text())
    checks(on, "the files that the profile mounts exist", f"ls -d {shlex.join(mounted)}", "collector.yaml")


def create_rust_image(image: str) -> None:
    def output(*command: str) -> str:
        return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()

    output(run.CARGO, "fetch", "--locked")
    registry = pathlib.Path(os.environ.get("CARGO_HOME", pathlib.Path.home() / ".cargo")) / "registry"
    toolchain = pathlib.Path(output("rustc", "--print", "sysroot"))
    debian = debian_image("compiler", "bookworm", ["build-essential", "python3"])
    with machine("rust", debian, [], ["sleep", "infinity"]) as on:
        on.prepare("mkdir -p /toolchain /cargo/registry")
        for source in (toolchain / "bin", toolchain / "lib"):
            docker("cp", "--quiet", source, f"{on.container}:/toolchain/")
        for source in (registry / "index", registry / "cache"):
            docker("cp", "--quiet", source, f"{on.container}:/cargo/registry/")
        docker("commit", f"--change=ENV {BASE_VARIABLES}", f"--change=LABEL {PROJECT}=base", on.container, image)


def check_dockerfile(checks: Checks, on: Folder) -> None:
    base, built = f"{PROJECT}:rust", f"{PROJECT}:built"
    build = inline("docker build").replace("shard-cache:latest", f"{built} --build-arg RUST_IMAGE={base}")
    try:
        create_rust_image(base)
        checks(Folder(ROOT), "deploy/Dockerfile compiles the node", build)
        checks(on, "its image forms a cluster", f"SHARD_CACHE_IMAGE={built} docker-compose up -d --no-build; {HEALTHY}")
    finally:
        # The stage that compiles leaves an image without a name, which inherits the label of the base image.
        on.run(f"docker-compose down --timeout 1; docker image rm {built}")
        on.run(f"docker image rm $(docker images -q --filter dangling=true --filter label={PROJECT}) {base}")


def main() -> int:
    if reason := absent("docker-compose", "openssl"):
        print(f"compose-variants: SKIPPED: {reason}", file=sys.stderr)
        return SKIPPED
    checks = Checks()
    for step in (check_five_nodes, check_secret, check_clients, check_observability, check_dockerfile):
        with checkout() as on:
            step(checks, on)
    return checks.conclude()


if __name__ == "__main__":
    sys.exit(main())
