"""Installs the programs and libraries of the recipes into the target directory, and compiles generated code with them."""

import os
import pathlib
import shutil
import subprocess
import tempfile
import unittest.mock

import manual
import monitoring
import servers

PAGE = "clients.md"
# The Go sources come from this release of Debian, because earlier ones lack `grpc.NewClient`.
GO_RELEASE = "trixie"
GO_SOURCES = ("golang-google-grpc-dev", "golang-google-protobuf-dev", "golang-google-genproto-dev",
              "golang-github-golang-protobuf-1-5-dev", "golang-golang-x-net-dev", "golang-golang-x-sys-dev",
              "golang-golang-x-text-dev")
GO_PLUGINS = ("google.golang.org/protobuf/cmd/protoc-gen-go", "google.golang.org/grpc/cmd/protoc-gen-go-grpc")
# Generated Java code needs a runtime of protoc's version, so both come from the system's release of Debian.
PROTOC = ("protobuf-compiler", "libprotoc32", "libprotobuf32", "protobuf-compiler-grpc-java-plugin", "libprotobuf-java",
          "libgrpc-java", "libguava-java", "libgeronimo-annotation-1.3-spec-java")


def go_sources() -> pathlib.Path:
    """A GOPATH with gRPC. Uses the system's Debian mirror with temporary package lists."""
    root = servers.TOOLS / f"go-sources-{GO_RELEASE}"
    if not root.exists():
        if shutil.which("apt-get") is None:
            raise servers.AbsentError("gRPC for Go comes from Debian, and this system is not Debian")
        mirrors = output("apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)").split()
        mirror = next((it for it in mirrors if it.endswith("/debian/")), None)
        if mirror is None:
            raise servers.AbsentError("gRPC for Go comes from Debian, and apt has no Debian mirror")
        with tempfile.TemporaryDirectory(prefix="shard-cache-apt-") as name:
            folder = pathlib.Path(name)
            (folder / "lists" / "partial").mkdir(parents=True)
            (folder / "sources.list").write_text(
                f"deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] {mirror} {GO_RELEASE} main\n")
            (folder / "apt.conf").write_text(f'Dir::Etc::SourceList "{folder}/sources.list"; Dir::Etc::SourceParts "-";\n'
                                             f'Dir::State::Lists "{folder}/lists"; Dir::Cache "{folder}";\n')
            with unittest.mock.patch.dict(os.environ, APT_CONFIG=str(folder / "apt.conf")):
                # If the update fails, `fetch` reports that the packages are missing.
                subprocess.run(["apt-get", "-qq", "update"], check=False, capture_output=True,
                               timeout=servers.COMMAND_SECONDS)
                servers.fetch(root, GO_SOURCES, f"{GO_SOURCES[0]}_*")
    return root / "usr" / "share" / "gocode"


def output(*command: str | pathlib.Path, folder: pathlib.Path | None = None,
           environment: dict[str, str] | None = None) -> str:
    """Runs a command, and returns its standard output. Raises ChildProcessError if it fails."""
    done = subprocess.run(command, cwd=folder, env=environment, check=False, capture_output=True, text=True,
                          timeout=servers.COMMAND_SECONDS)
    if done.returncode != 0:
        raise ChildProcessError(f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}")
    return done.stdout


def without_balancing(recipe: str) -> str:
    """Removes the settings of a gRPC recipe that a client behind a proxy must not have."""
    return manual.replaced(recipe, r'.*"(loadBalancingConfig|healthCheckConfig)".*\n', "")


class Toolchain:
    """The installed programs, and a directory for a user's project. Raises AbsentError if a program is not available."""

    def __init__(self, folder: pathlib.Path) -> None:
        if shutil.which("javac") is None:
            raise servers.AbsentError("javac is not installed")
        self.haproxy = monitoring.installed(monitoring.HAPROXY)
        self.nginx = servers.from_conda_forge("nginx").parent / "sbin" / "nginx"
        go, self.protoc = servers.from_conda_forge("go"), servers.TOOLS / "protoc"
        if not self.protoc.exists():
            servers.fetch(self.protoc, PROTOC, f"{PROTOC[0]}_*")
        self.programs = folder / "bin"
        self.project = folder / "src" / "example.com" / "app"
        libraries = [*self.protoc.glob("usr/lib/*-linux-gnu*"), *servers.TOOLS.glob("haproxy/usr/lib/*-linux-gnu*")]
        self.environment = os.environ | {
            "PATH": f"{self.programs}:{self.protoc}/usr/bin:{go}:{os.environ['PATH']}",
            "LD_LIBRARY_PATH": ":".join(map(str, libraries)),
            "GO111MODULE": "off", "GOPATH": f"{folder}:{go_sources()}", "GOBIN": str(self.programs), "CGO_ENABLED": "0",
            "GOCACHE": str(servers.TOOLS / "go-cache"),
        }

    def run(self, *command: str | pathlib.Path) -> str:
        return output(*command, folder=self.project, environment=self.environment)

    def generate(self) -> None:
        """Runs the manual's protoc commands."""
        self.project.mkdir(parents=True)
        (self.project / "proto").symlink_to(manual.ROOT / "proto")
        self.run("go", "install", *GO_PLUGINS)
        (self.programs / "protoc-gen-grpc-java").symlink_to(self.protoc / "usr" / "bin" / "grpc_java_plugin")
        script = manual.block(PAGE, "sh", "protoc")
        for file in (manual.ROOT / "proto").rglob("*.proto"):
            name = str(file.relative_to(manual.ROOT / "proto"))
            assert name in script or "peer" in name, f"the commands omit {name}"
        self.run("bash", "-eu", "-c", script)

    def compile_go(self) -> None:
        """Compiles the generated packages, and builds the programs `direct` and `proxied` from caller.go and the recipe."""
        packages = self.run("go", "list", "-f", "{{.Name}}", "./gen/...").split()
        assert packages == ["cachepb", "shardcachev1"], packages
        direct = manual.block(PAGE, "go")
        proxied = manual.replaced(without_balancing(direct), r'\{Addr: ".*', "{Addr: proxy()},")
        for name, recipe in {"direct": direct, "proxied": proxied}.items():
            (self.project / name).mkdir()
            (self.project / name / "connect.go").write_text(recipe)
            shutil.copy(pathlib.Path(__file__).with_name("caller.go"), self.project / name)
        differences = self.run("gofmt", "-d", "direct")
        assert not differences, differences
        self.run("go", "install", "./...")
        self.run("go", "vet", "./direct")

    def compile_java(self) -> None:
        self.run("javac", "-cp", f"{self.protoc}/usr/share/java/*", "-d", "classes", *self.project.glob("java/**/*.java"))
        for name in ("cache/CacheServiceGrpc", "cache/Cache$GetRequest", "shardcache/v1/ClusterGrpc",
                     "shardcache/v1/AdminGrpc"):
            assert (self.project / "classes" / f"{name}.class").exists(), f"no class {name}"
