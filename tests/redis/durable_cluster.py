"""A cluster with data directories, whose nodes restart with other binaries and settings."""

import contextlib
import dataclasses
import pathlib
import signal
import subprocess
import sys
import tempfile
from collections.abc import Sequence

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import launcher
import servers
from tally import equal

WAIT_SECONDS = 300
# The value of the label `reason` of `persistence_start` after each signal.
REASONS = {signal.SIGTERM: "stopped", signal.SIGKILL: "crashed"}


def run(*command: str | pathlib.Path) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(command, check=False, capture_output=True, text=True, env=launcher.without_settings(),
                          timeout=launcher.COMMAND_SECONDS)


class DurableCluster:
    """Nodes that end with `stack`. `settings` are flags that apply until the next restart."""

    def __init__(self, stack: contextlib.ExitStack, binary: pathlib.Path, *settings: str, count: int = 3) -> None:
        self.stack = stack
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shard-cache-")))
        self.directories = [self.folder / f"data-{index}" for index in range(count)]
        self.nodes: list[launcher.Node] = []
        for index in range(count):
            command = self.command(index, binary, settings)
            self.nodes.append(stack.enter_context(launcher.running(command, self.folder / f"log-{index}")))
        self.await_healthy()

    def command(self, index: int, binary: pathlib.Path, settings: Sequence[str]) -> list[str]:
        seeds = [f"--seed={node.addresses['peer']}" for other, node in enumerate(self.nodes) if other != index]
        return [str(binary), "serve", "--print-addresses", f"--node-name=node-{index}", *seeds, *servers.PATIENT,
                f"--min-members={len(self.directories)}", f"--data-dir={self.directories[index]}", *settings]

    def await_healthy(self) -> None:
        """Waits until the nodes are healthy, and agree on the ring."""
        for node in self.nodes:
            node.await_ready()
        for node in self.nodes:
            done = run(node.command[0], "cluster", "health", f"--wait={WAIT_SECONDS}s", "--endpoint", node.addresses["grpc"])
            assert done.returncode == 0, f"the cluster is not healthy: {done.stdout}{done.stderr}"

    def stop(self, how: signal.Signals, nodes: Sequence[launcher.Node] = ()) -> None:
        """Stops these nodes at once, by default all."""
        for node in nodes or self.nodes:
            node.process.send_signal(how)
        for node in nodes or self.nodes:
            equal(node.process.wait(WAIT_SECONDS), 0 if how == signal.SIGTERM else -how)

    def launch(self, index: int, binary: pathlib.Path, settings: Sequence[str]) -> None:
        ended = dataclasses.replace(self.nodes[index], command=self.command(index, binary, settings))
        self.nodes[index] = self.stack.enter_context(launcher.restarted(ended, is_awaited=False))

    def restart(self, how: signal.Signals, binary: pathlib.Path, *settings: str) -> None:
        """Stops all nodes, and then starts them. Each must continue with its log."""
        self.stop(how)
        for index in range(len(self.nodes)):
            self.launch(index, binary, settings)
        self.await_healthy()
        for node in self.nodes:
            assert_continues(node, how)

    def replace(self, index: int, binary: pathlib.Path, *settings: str) -> None:
        """One step of a rolling restart. The node must continue with its log."""
        node = self.nodes[index]
        done = run(node.command[0], "node", "safe-to-stop", f"--wait={WAIT_SECONDS}s", "--endpoint", node.addresses["grpc"])
        assert done.returncode == 0, f"node {index} is not safe to stop: {done.stdout}{done.stderr}"
        self.stop(signal.SIGTERM, [node])
        self.launch(index, binary, settings)
        self.await_healthy()
        assert_continues(self.nodes[index], signal.SIGTERM)

    def segments(self) -> list[pathlib.Path]:
        """The files of the logs, including those that are set aside."""
        return [path for directory in self.directories for path in directory.glob("*.wal*")]


def assert_continues(node: launcher.Node, how: signal.Signals) -> None:
    is_kept = node.metric("persistence_start", 'memory="same"', f'reason="{REASONS[how]}"') == 1
    assert is_kept, f"a node has not continued with its log:\n{node.log.read_text()[-3000:]}"
