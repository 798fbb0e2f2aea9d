"""A network path whose data a test can hold back."""

import contextlib
import socket
import threading
from collections.abc import Callable, Iterator

Address = tuple[str, int]
# Gets each chunk before it is forwarded, with the connection of the client. It may block.
Hook = Callable[[bytes, socket.socket], object]


def ignore(_data: bytes, _client: socket.socket) -> None:
    pass


@contextlib.contextmanager
def relay(server: Address, *, requests: Hook = ignore, replies: Hook = ignore) -> Iterator[Address]:
    """Forwards connections to a server. Returns the address to connect to."""

    def copy(source: socket.socket, target: socket.socket, hook: Hook, client: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                hook(data, client)
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_WR)

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                near, far = listener.accept()[0], socket.create_connection(server)
                for ends in ((near, far, requests, near), (far, near, replies, near)):
                    threading.Thread(target=copy, args=ends, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield listener.getsockname()
