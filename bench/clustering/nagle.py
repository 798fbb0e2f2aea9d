"""Disables Nagle's algorithm on the link from a Valkey replica to its primary.

Valkey 9.1 leaves the algorithm enabled on this link, unlike Redis, and has no setting for it. A replica then holds back an
acknowledgement for up to 40 ms, which makes WAIT several times slower than the network requires.
"""

import os
import pathlib
import socket

import servers

from clustering.delay import LIBC

# The number of the system call pidfd_getfd(2).
PIDFD_GETFD = 438


def disable(replica_pid: int, primary: servers.Address) -> None:
    """Sets TCP_NODELAY on the replica's connections to the primary. The replica must be a child of this process."""
    process, links = os.pidfd_open(replica_pid), 0
    try:
        for path in pathlib.Path(f"/proc/{replica_pid}/fd").iterdir():
            try:
                if not path.is_socket():
                    continue
                copy = LIBC.syscall(PIDFD_GETFD, process, int(path.name), 0)
                if copy < 0:
                    continue
                with socket.socket(fileno=copy) as link:
                    if link.getpeername() == primary:
                        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                        links += 1
            except OSError:
                # The socket listens, or the replica has closed it.
                continue
    finally:
        os.close(process)
    if not links:
        raise servers.AbsentError("it needs pidfd_getfd and CAP_SYS_PTRACE, to set TCP_NODELAY for Valkey's replicas")
