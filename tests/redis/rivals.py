"""Keeps keys contended without changing them, so that nodes forward the commands on these keys to the sequencer."""

import concurrent.futures
import contextlib
import threading
from collections.abc import Iterator, Sequence

from servers import Address
from wire import Connection

# It may write, so it competes with other transactions.
SCRIPT = b"return redis.call('exists', unpack(KEYS))"
PAUSE_SECONDS = 0.005


def compete(node: Address, keys: Sequence[bytes], stop: threading.Event) -> None:
    with contextlib.closing(Connection(node)) as connection:
        while not stop.wait(PAUSE_SECONDS):
            reply = connection.call(b"EVAL", SCRIPT, b"%d" % len(keys), *keys)
            if reply.kind != b":":
                raise RuntimeError(f"a rival's script failed: {reply}")


@contextlib.contextmanager
def running(nodes: Sequence[Address], keys: Sequence[bytes]) -> Iterator[None]:
    """Runs a script on all keys at each node, again and again. Raises an error at the end if one has failed."""
    stop = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(len(nodes)) as pool:
        rivals = [pool.submit(compete, node, keys, stop) for node in nodes]
        try:
            yield
        finally:
            stop.set()
        for rival in rivals:
            rival.result()
