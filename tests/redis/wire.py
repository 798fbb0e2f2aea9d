"""A strict parser for RESP2 and RESP3 replies, and an encoder for commands."""

import dataclasses
import re
import socket
from collections.abc import Iterator, Sequence

# Timeout for a reply. Long enough for a busy machine.
ANSWER_SECONDS = 120
READ_BYTES = 64 * 1024
ESCAPES = {"n": 10, "r": 13, "t": 9, "b": 8, "a": 7}
# Reply types that are one line, and types with a length in bytes. AGGREGATES has the number of elements per unit of length.
LINES = b"+-:_#,("
BULKS = b"$=!"
AGGREGATES = {b"*": 1, b"~": 1, b">": 1, b"%": 2}
INTEGER = re.compile(rb"-?(0|[1-9]\d*)")


class NotRespError(Exception):
    """The bytes are not a valid reply."""


class ClosedError(Exception):
    """The server has closed the connection."""


@dataclasses.dataclass(frozen=True)
class Reply:
    """A reply. `kind` is its type byte."""

    kind: bytes
    value: "bytes | tuple[Reply, ...] | None"

    @property
    def items(self) -> "tuple[Reply, ...]":
        """The elements of an array, set or map. Empty for other types."""
        return self.value if isinstance(self.value, tuple) else ()

    @property
    def data(self) -> bytes:
        """The bytes of a string, number or error. Empty for other types."""
        return self.value if isinstance(self.value, bytes) else b""

    @property
    def number(self) -> int | None:
        return int(self.data) if self.kind == b":" else None

    def __str__(self) -> str:
        if self.value is None:
            return f"{self.kind.decode()}null"
        if isinstance(self.value, tuple):
            return f"{self.kind.decode()}[{', '.join(map(str, self.value))}]"
        text = quoted(self.value) if self.kind in (b"$", b"=") else self.value.decode(errors="backslashreplace")
        return text if self.kind == b"$" else self.kind.decode() + text


class Connection:
    """A connection to a server."""

    def __init__(self, address: tuple[str, int], answer_seconds: float = ANSWER_SECONDS) -> None:
        self.socket = socket.create_connection(address, timeout=answer_seconds)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.buffer = bytearray()

    def send(self, data: bytes) -> None:
        try:
            self.socket.sendall(data)
        except ConnectionError as error:
            raise ClosedError from error

    def call(self, *words: bytes) -> Reply:
        self.send(command(words))
        return self.reply()

    def skip_reply(self, *words: bytes) -> bytes:
        """Like `call`, for a large reply. Returns its first line, and reads the rest without parsing it."""
        end = b"+PONG\r\n"
        self.send(command(words) + command([b"PING"]))
        first = self.line()
        while not self.buffer.endswith(end):
            del self.buffer[:-len(end)]
            self.more()
        self.buffer.clear()
        return first

    def reply(self) -> Reply:
        """Reads the next reply."""
        line = self.line()
        kind, rest = line[:1], line[1:]
        if kind and kind in LINES:
            if kind == b":" and not INTEGER.fullmatch(rest):
                raise NotRespError(f"not an integer: {line!r}")
            return Reply(kind, None if kind == b"_" else rest)
        if not kind or (kind not in BULKS and kind not in AGGREGATES) or not INTEGER.fullmatch(rest):
            raise NotRespError(f"invalid start of a reply: {line[:80]!r}")
        length = int(rest)
        if length == -1 and kind in b"$*":
            return Reply(kind, None)
        if length < 0:
            raise NotRespError(f"invalid length: {line!r}")
        if kind in BULKS:
            data = self.take(length + 2)
            if not data.endswith(b"\r\n"):
                raise NotRespError(f"no line end after the data: {line!r} and {data[-80:]!r}")
            return Reply(kind, data[:-2])
        return Reply(kind, tuple(self.reply() for _ in range(length * AGGREGATES[kind])))

    def until_closed(self) -> list[Reply]:
        """Reads all replies until the server closes the connection."""
        replies = []
        while True:
            try:
                replies.append(self.reply())
            except ClosedError:
                return replies

    def line(self) -> bytes:
        while b"\r\n" not in self.buffer:
            self.more()
        return self.take(self.buffer.index(b"\r\n") + 2)[:-2]

    def take(self, count: int) -> bytes:
        while len(self.buffer) < count:
            self.more()
        data = bytes(self.buffer[:count])
        del self.buffer[:count]
        return data

    def more(self) -> None:
        try:
            received = self.socket.recv(READ_BYTES)
        except ConnectionError as error:
            raise ClosedError from error
        if not received:
            raise ClosedError
        self.buffer += received

    def close(self) -> None:
        self.socket.close()


def command(words: Sequence[bytes]) -> bytes:
    """Encodes a command as an array of bulk strings."""
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def encoded(reply: Reply) -> bytes:
    """Encodes a reply as it was received."""
    if reply.value is None:
        return reply.kind + (b"\r\n" if reply.kind == b"_" else b"-1\r\n")
    if isinstance(reply.value, tuple):
        length = len(reply.value) // AGGREGATES[reply.kind]
        return b"%s%d\r\n%s" % (reply.kind, length, b"".join(map(encoded, reply.value)))
    if reply.kind in BULKS:
        return b"%s%d\r\n%s\r\n" % (reply.kind, len(reply.value), reply.value)
    return reply.kind + reply.value + b"\r\n"


def quoted(data: bytes) -> str:
    """Quotes bytes in the format of redis-cli, which `words` can parse. Truncates long values."""
    shown = data if len(data) <= 200 else data[:100]
    text = "".join(chr(byte) if 32 <= byte < 127 and byte not in b'"\\' else f"\\x{byte:02x}" for byte in shown)
    return f'"{text}"' + (f"... ({len(data)} bytes)" if shown is not data else "")


def words(line: str) -> list[bytes]:
    """Splits a line like redis-cli: at spaces, with quotes and escapes. Additionally, `"x"*5` stands for `xxxxx`."""
    return list(split(line))


def split(line: str) -> Iterator[bytes]:
    # A quoted word with an optional repetition, or an unquoted word.
    pattern = re.compile(r'\s*(?:"((?:[^"\\]|\\.)*)"(?:\*(\d+))?|(\S+))(?=\s|$)')
    at = 0
    line = line.rstrip()
    while at < len(line):
        found = pattern.match(line, at)
        if found is None:
            raise ValueError(f"cannot parse the line: {line}")
        at = found.end()
        yield found[3].encode() if found[3] is not None else unescaped(found[1]) * int(found[2] or 1)


def unescaped(text: str) -> bytes:
    def byte(found: re.Match[str]) -> str:
        escape = found[1]
        return chr(int(escape[1:], 16) if len(escape) == 3 else ESCAPES.get(escape, ord(escape)))

    return re.sub(r"\\(x[0-9a-fA-F]{2}|.)", byte, text).encode("latin-1")
