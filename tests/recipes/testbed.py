"""Three nodes and their proxies, each in a network namespace of its own, at the addresses that the manual uses.

The calling process is in a namespace too. It has the bridge and the clients, and no route to other networks.
"""

import contextlib
import http.client
import json
import os
import pathlib
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator

import launcher
import manual
import servers
from toolchain import PAGE, Toolchain, output

NODES = {f"node{number}": f"10.0.0.{number}" for number in (1, 2, 3)}
CLIENTS, HAPROXY, NGINX = "10.0.0.100", "10.0.0.11", "10.0.0.12"
# The Go clients have their own proxies, so that the successive calls of each client go to successive nodes.
GO_HAPROXY, GO_NGINX = "10.0.0.13", "10.0.0.14"
GRPC_PORT, HTTP_PORT, GOSSIP_PORT = 8080, 8081, 7946
WAIT_SECONDS = 300
# The variable that has the network namespace in which the test was started.
OUTSIDE = "RECIPES_OUTER_NAMESPACE"


def namespace(pid: int) -> str:
    return str(pathlib.Path(f"/proc/{pid}/ns/net").readlink())


def is_isolated() -> bool:
    return os.environ.get(OUTSIDE) not in (None, namespace(os.getpid()))


def restart_isolated(python: pathlib.Path) -> None:
    """Replaces this process by the same program in a new network namespace."""
    unshare = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else [])]
    environment = {name: text for name, text in os.environ.items() if not name.lower().endswith("_proxy")}
    environment |= {OUTSIDE: namespace(os.getpid()), "PATH": f"{environment['PATH']}:/usr/sbin"}
    try:
        output(*unshare, "ip", "link", "add", "name", "probe", "type", "bridge", environment=environment)
    except OSError as error:
        raise servers.AbsentError(f"cannot create a network namespace with unshare and ip: {error}") from error
    os.execvpe(unshare[0], [*unshare, str(python), *sys.argv], environment)


def ip(words: str, *enter: str) -> None:
    assert is_isolated()
    output(*enter, "ip", *words.split())


class Host:
    """A network namespace with one address on the bridge."""

    def __init__(self, stack: contextlib.ExitStack, address: str) -> None:
        self.address, self.link = address, f"host{address.rpartition('.')[2]}"
        # The namespace exists until the input of this process closes.
        holder = stack.enter_context(subprocess.Popen(["unshare", "--net", "cat"], stdin=subprocess.PIPE))
        launcher.until("the namespace exists", lambda: namespace(holder.pid) != namespace(os.getpid()))
        # The prefix of a command that runs on this host.
        self.enter = ["nsenter", f"--target={holder.pid}", "--net"]
        ip(f"link add name {self.link} up master bridge0 type veth peer name eth0 netns {holder.pid}")
        for words in (f"address add {address}/24 dev eth0", "link set eth0 up", "link set lo up"):
            ip(words, *self.enter)


class Testbed:
    """The hosts and their processes, which end with `stack`."""

    def __init__(self, stack: contextlib.ExitStack, folder: pathlib.Path, binary: pathlib.Path, tools: Toolchain) -> None:
        self.stack, self.folder, self.binary, self.tools = stack, folder, binary, tools
        for words in ("link set lo up", "link add name bridge0 address 02:00:00:00:00:01 up type bridge",
                      f"address add {CLIENTS}/24 dev bridge0"):
            ip(words)
        self.hosts = {address: Host(stack, address) for address in (*NODES.values(), HAPROXY, NGINX, GO_HAPROXY, GO_NGINX)}
        self.nodes: dict[str, launcher.Node] = {}
        for name in NODES:
            self.start(name)
        self.await_healthy()

    def start(self, name: str) -> None:
        seeds = ",".join(f"{address}:{GOSSIP_PORT}" for address in NODES.values())
        command = [*self.hosts[NODES[name]].enter, str(self.binary), "serve", "--print-addresses", f"--node-name={name}",
                   f"--bind={NODES[name]}", f"--seed={seeds}", f"--min-members={len(NODES)}", *servers.PATIENT]
        ports = [str(port) for port in (GRPC_PORT, HTTP_PORT, GOSSIP_PORT)]
        self.nodes[name] = self.stack.enter_context(launcher.running(command, self.folder / f"{name}.log", ports))

    def await_healthy(self) -> None:
        """Waits until every node has its data, and reaches the others."""
        def is_healthy(address: str) -> bool:
            with contextlib.closing(http.client.HTTPConnection(address, HTTP_PORT, timeout=10)) as connection:
                try:
                    connection.request("GET", "/health")
                    health = json.load(connection.getresponse())
                    connection.request("GET", "/readyz?copied")
                    has_copied = connection.getresponse().status == 200
                except OSError:
                    return False
            return has_copied and (health["status"], health["members_alive"]) == ("ok", len(NODES))

        launcher.until("the cluster is healthy", lambda: all(map(is_healthy, NODES.values())), WAIT_SECONDS, pause=0.2)

    @contextlib.contextmanager
    def paused(self, name: str) -> Iterator[None]:
        self.nodes[name].process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.nodes[name].process.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def unplugged(self, name: str) -> Iterator[None]:
        """Drops all packets of a node."""
        link = self.hosts[NODES[name]].link
        ip(f"link set {link} nomaster")
        try:
            yield
        finally:
            ip(f"link set {link} master bridge0")

    @contextlib.contextmanager
    def partitioned(self, name: str) -> Iterator[None]:
        """Cuts a node off from the other nodes. Clients and proxies still reach it."""
        def change_routes(verb: str) -> None:
            for other in NODES.keys() - {name}:
                ip(f"route {verb} blackhole {NODES[other]}", *self.hosts[NODES[name]].enter)
                ip(f"route {verb} blackhole {NODES[name]}", *self.hosts[NODES[other]].enter)

        change_routes("add")
        try:
            yield
        finally:
            change_routes("delete")

    @contextlib.contextmanager
    def stopped(self, name: str, how: signal.Signals = signal.SIGTERM) -> Iterator[None]:
        """Ends a node, and starts it again after the `with` block."""
        self.nodes[name].process.send_signal(how)
        code = self.nodes[name].process.wait(WAIT_SECONDS)
        try:
            assert code in (0, -signal.SIGKILL), f"{name} has exited with {code}"
            yield
        finally:
            self.start(name)

    def killed(self, name: str) -> contextlib.AbstractContextManager[None]:
        """Pauses the node for a second first, so that calls are in progress when it is killed."""
        self.nodes[name].process.send_signal(signal.SIGSTOP)
        time.sleep(1)
        return self.stopped(name, signal.SIGKILL)

    @contextlib.contextmanager
    def proxy(self, address: str, *command: str | pathlib.Path) -> Iterator[None]:
        log = self.folder / f"{address}.log"
        with log.open("w") as written:
            process = subprocess.Popen([*self.hosts[address].enter, *command], env=self.tools.environment, stdout=written,
                                       stderr=subprocess.STDOUT)

        def listens() -> bool:
            assert process.poll() is None, f"{command[0]} has exited: {log.read_text()}"
            with socket.socket() as probe:
                return probe.connect_ex((address, HTTP_PORT)) == 0

        try:
            launcher.until(f"{command[0]} listens", listens)
            yield
        except Exception:
            for line in log.read_text().splitlines()[-5:]:
                print(f"        log of {address}: {line}", flush=True)
            raise
        finally:
            servers.end(process)

    def haproxy(self, address: str, addition: str = "") -> contextlib.AbstractContextManager[None]:
        file = self.folder / "haproxy.cfg"
        file.write_text(manual.block(PAGE, "haproxy") + addition)
        # With -dW, a warning about the configuration is an error.
        return self.proxy(address, self.tools.haproxy, "-db", "-dW", "-f", file)

    def nginx(self, address: str) -> contextlib.AbstractContextManager[None]:
        file = self.folder / "nginx.conf"
        paths = "".join(f"{it}_temp_path {it};" for it in ("client_body", "proxy", "fastcgi", "scgi", "uwsgi"))
        file.write_text(f"daemon off; master_process off; user root; pid {address}.pid; events {{}}\n"
                        f"http {{ access_log off; {paths}\n{manual.block(PAGE, 'nginx')}}}\n")
        return self.proxy(address, self.tools.nginx, "-p", self.folder, "-e", "stderr", "-c", file)
