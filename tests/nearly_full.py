#!/usr/bin/env python3
"""Fills nodes to 95 % of their memory, and checks that they keep their keys: through backups, reads of whole collections,
3000 new connections, the loss of a node under writes, and a rolling restart.

No client writes a hot key twice, and 98 % of them must remain. Both backups must have all keys. Resident
memory must stay within its bound. Exit codes: 0 all checks hold, 1 one does not.
"""

import argparse
import concurrent.futures
import contextlib
import itertools
import json
import pathlib
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterable

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parent / "redis"))

import launcher  # noqa: E402
import wire  # noqa: E402

MIB = 1 << 20
FILL_SHARE, HOT_SHARE_MIN = 0.95, 0.98
HOT_KEYS, CONNECTIONS, BATCH = 5000, 3000, 500
PAGE = b"x" * 2000
# The reads of the collections, and the headers of their replies.
WHOLE_READS = {(b"HGETALL", b"catalogue"): b"*2000000", (b"LRANGE", b"backlog", b"0", b"-1"): b"*25000"}
Command = tuple[bytes, ...]


def execute(node: launcher.Node, commands: Iterable[Command], batch: int = BATCH) -> list[wire.Reply]:
    replies, remaining = [], iter(commands)
    with contextlib.closing(wire.Connection(node.client())) as connection:
        while some := list(itertools.islice(remaining, batch)):
            connection.send(b"".join(map(wire.command, some)))
            replies += [connection.reply() for _ in some]
    if errors := [reply for reply in replies if reply.kind == b"-"]:
        raise ValueError(f"{len(errors)} commands failed: {errors[0]}")
    return replies


class Scenario:
    def __init__(self, nodes: list[launcher.Node], mib: int, stack: contextlib.ExitStack) -> None:
        self.nodes, self.limit, self.stack = nodes, mib * MIB, stack
        self.pages, self.peak_bytes, self.holds = 0, 0, True

    def check(self, what: str, *, holds: bool) -> None:
        print(f"  {'held' if holds else 'VIOLATED'}: {what}", flush=True)
        self.holds &= holds

    def run(self, node: launcher.Node, *words: str) -> str:
        command = [node.command[0], *words, f"--endpoint={node.addresses['grpc']}"]
        return subprocess.check_output(command, text=True, timeout=launcher.COMMAND_SECONDS)

    def await_settled(self, node: launcher.Node) -> None:
        if len(self.nodes) > 2:
            self.run(node, "node", "safe-to-stop", "--wait=300s")

    def add_pages(self, count: int) -> None:
        execute(self.nodes[0], ((b"SET", b"page:%d" % number, PAGE) for number in range(self.pages, self.pages + count)))
        self.pages += count

    def hot_keys(self) -> int:
        """Reads at one node, so that each key has an owner that serves no reads."""
        replies = execute(self.nodes[0], ((b"GET", b"hot:%d" % number) for number in range(HOT_KEYS)))
        return sum(reply.data == b"%200d" % number for number, reply in enumerate(replies))

    def note_peak(self, node: launcher.Node) -> None:
        self.peak_bytes = max(self.peak_bytes, launcher.memory_bytes(node.process.pid, "VmHWM"))

    def fill(self) -> None:
        self.await_settled(self.nodes[0])
        execute(self.nodes[0], ((b"SET", b"hot:%d" % number, b"%200d" % number) for number in range(HOT_KEYS)))
        fields = (range(first, first + 5000) for first in range(0, 1_000_000, 5000))
        writes = ((b"HSET", b"catalogue", *(b"%016d" % it for it in some for _ in "nv")) for some in fields)
        execute(self.nodes[0], writes, 1)
        execute(self.nodes[0], [(b"RPUSH", b"backlog", *[PAGE] * 250)] * 100, 1)
        while (room := FILL_SHARE * self.limit - max(node.metric("memory_used_bytes") for node in self.nodes)) > 0:
            self.add_pages(max(int(room) // len(PAGE) // 2, 100))

    def back_up(self, node: launcher.Node) -> None:
        saved = json.loads(self.run(node, "backup", str(node.log.with_name("backup.rdb")), "-o", "json"))["saved"]
        keys = HOT_KEYS + len(WHOLE_READS) + self.pages
        self.check(f"the backup has {saved} of {keys} keys", holds=saved == keys)

    def read_whole_collections(self) -> None:
        def download(node: launcher.Node, command: Command) -> bool:
            with contextlib.closing(wire.Connection(node.client())) as connection:
                return connection.skip_reply(*command) == WHOLE_READS[command]

        with concurrent.futures.ThreadPoolExecutor(3) as pool:
            reads = [pool.submit(download, node, it) for node in self.nodes for it in WHOLE_READS for _ in range(3)]
        self.check(f"{len(reads)} replies have all elements", holds=all(read.result() for read in reads))

    def connect(self) -> None:
        with contextlib.ExitStack() as stack:
            for _ in range(CONNECTIONS):
                connection = stack.enter_context(contextlib.closing(wire.Connection(self.nodes[0].client())))
                connection.call(b"GET", b"hot:0")
            # Gives the memory guard time to take the connections for a lasting excess.
            time.sleep(5)

    def restart(self, number: int) -> None:
        seeds = [f"--seed={node.addresses['peer']}" for node in self.nodes]
        ended = self.nodes[number]
        ended = launcher.Node(ended.process, ended.addresses, [*ended.command, *seeds], ended.log)
        self.nodes[number] = self.stack.enter_context(launcher.restarted(ended))
        self.await_settled(self.nodes[number])

    def replace_pages(self) -> None:
        """Writes as many pages as the nodes hold, while a client reads the hot keys."""
        for _ in range(20):
            self.add_pages(self.limit * len(self.nodes) // 3 // len(PAGE) // 20)
            self.hot_keys()

    def lose_node(self) -> None:
        self.replace_pages()
        self.note_peak(self.nodes[1])
        launcher.kill(self.nodes[1].process, self.nodes[1].log)
        self.replace_pages()
        self.restart(1)

    def restart_all(self) -> None:
        for number, node in enumerate(self.nodes):
            self.note_peak(node)
            node.process.terminate()
            node.process.wait(launcher.COMMAND_SECONDS)
            self.restart(number)

    def play(self) -> bool:
        steps: dict[str, Callable[[], None]] = {
            "the fill": self.fill,
            "a backup": lambda: self.back_up(self.nodes[0]),
            "reads of whole collections": self.read_whole_collections,
            "another backup": lambda: self.back_up(self.nodes[-1]),
            f"{CONNECTIONS} new connections": self.connect,
        }
        if len(self.nodes) > 2:
            steps |= {"the loss of a node": self.lose_node, "a rolling restart": self.restart_all}
        for name, step in steps.items():
            step()
            hot, evictions = self.hot_keys(), sum(node.metric("evictions_total") for node in self.nodes)
            self.check(f"after {name}, {hot} of {HOT_KEYS} hot keys remain ({evictions:.0f} evictions)",
                       holds=hot >= HOT_SHARE_MIN * HOT_KEYS)
            for node in self.nodes:
                self.note_peak(node)
            share = self.peak_bytes / (1.05 * self.limit + 64 * MIB)
            self.check(f"resident memory has reached {share:.3f} of its bound", holds=share <= 1)
        return self.holds


def main() -> int:
    flags = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    flags.add_argument("--binary", default="./shard-cache")
    flags.add_argument("--nodes", type=int, nargs="+", default=[3, 5], help="the sizes of the clusters (default: 3 5)")
    flags.add_argument("--mib", type=int, default=256, help="server.cache.max_memory (default and minimum: 256)")
    given = flags.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    results = []
    for count in given.nodes:
        print(f"== nearly-full: {count} nodes of {given.mib} MiB ==", flush=True)
        each = ([f"--set=server.cache.max_memory={given.mib}MiB", f"--set=node.name=n{number}"] for number in range(count))
        with launcher.nodes(given.binary, *each) as nodes, contextlib.ExitStack() as stack:
            results.append(Scenario(nodes, given.mib, stack).play())
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
