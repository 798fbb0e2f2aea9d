"""Machines with a network delay between them, without netem.

A machine is a network namespace. Its packets for other machines pass a TUN device and forwarder.c, which delays them.
The namespaces have no names and no route to any other network. They end with the last process that uses them.
"""

import contextlib
import ctypes
import dataclasses
import fcntl
import os
import pathlib
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Iterator, Sequence

CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
TUN = pathlib.Path("/dev/net/tun")
SUBNET = "10.77.0"
COMMAND_SECONDS = 60
LIBC = ctypes.CDLL(None, use_errno=True)


@dataclasses.dataclass(frozen=True)
class Machine:
    """`namespace` is a file descriptor. None stands for the namespace of this process."""

    host: str
    namespace: int | None = None

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Sockets and processes that the block creates belong to this machine, and stay there."""
        if self.namespace is None:
            yield
            return
        with namespace_restored():
            enter(self.namespace)
            yield


LOOPBACK = Machine("127.0.0.1")


def check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def enter(namespace: int) -> None:
    """Moves the calling thread into a network namespace."""
    check(LIBC.setns(namespace, CLONE_NEWNET))


def open_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


@contextlib.contextmanager
def namespace_restored() -> Iterator[None]:
    original = open_namespace()
    try:
        yield
    finally:
        try:
            enter(original)
        finally:
            os.close(original)


def missing() -> list[str]:
    """The requirements of `machines` that this system lacks."""
    requirements = {"root": os.geteuid() == 0, "iproute2": shutil.which("ip"), "a C compiler": shutil.which("cc"),
                    str(TUN): os.access(TUN, os.R_OK | os.W_OK)}
    absent = [name for name, is_present in requirements.items() if not is_present]
    if not absent:
        try:
            with namespace_restored():
                check(LIBC.unshare(CLONE_NEWNET))
        except PermissionError:
            absent.append("the permission to create network namespaces")
    return absent


def create_machine(host: str, stack: contextlib.ExitStack) -> tuple[Machine, int]:
    """Returns the machine, and the file descriptor of its TUN device. `stack` closes both."""
    # Some systems default to BBR, whose pacing would add its own delay.
    has_cubic = "cubic" in pathlib.Path("/proc/sys/net/ipv4/tcp_available_congestion_control").read_text()
    with namespace_restored():
        check(LIBC.unshare(CLONE_NEWNET))
        stack.callback(os.close, namespace := open_namespace())
        stack.callback(os.close, device := os.open(TUN, os.O_RDWR | os.O_NONBLOCK))
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"delayed", IFF_TUN | IFF_NO_PI))
        commands = ("link set lo up", f"address add {host} dev delayed", "link set delayed mtu 1500 txqueuelen 20000 up",
                    f"route add {SUBNET}.0/24 dev delayed {'congctl cubic' if has_cubic else ''}")
        subprocess.run(["ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True,
                       timeout=COMMAND_SECONDS)
    return Machine(host, namespace), device


@contextlib.contextmanager
def forwarding(devices: Sequence[int], round_trip_ms: float) -> Iterator[None]:
    with tempfile.TemporaryDirectory(prefix="shard-cache-delay-") as folder:
        program = pathlib.Path(folder) / "forwarder"
        subprocess.run(["cc", "-O2", pathlib.Path(__file__).with_name("forwarder.c"), "-o", program], check=True,
                       timeout=COMMAND_SECONDS)
        with subprocess.Popen([program, str(round(round_trip_ms * 1e6 / 2)), *map(str, devices)],
                              pass_fds=devices) as process:
            try:
                # Real-time priority keeps the delay exact while all cores are busy.
                with contextlib.suppress(PermissionError):
                    os.sched_setscheduler(process.pid, os.SCHED_FIFO, os.sched_param(1))
                yield
            finally:
                process.kill()


@contextlib.contextmanager
def machines(count: int, round_trip_ms: float) -> Iterator[list[Machine]]:
    """Up to 16 machines with this round-trip time between any two. Traffic within a machine has no delay."""
    with contextlib.ExitStack() as stack:
        created = [create_machine(f"{SUBNET}.{number + 1}", stack) for number in range(count)]
        with forwarding([device for _, device in created], round_trip_ms):
            yield [machine for machine, _ in created]
