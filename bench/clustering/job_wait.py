"""Makes redis-py send WAIT 1 after each write, and after each pipeline with a write.

WAIT is sent together with the write, so it adds no round trip between the client and the primary. The caller receives
the last reply only after that of WAIT.
"""

from collections.abc import Iterable, Sequence

import redis

WAIT = ("WAIT", 1, 0)
Command = Sequence[object]


class Packed(list[bytes]):
    """Encoded commands that end with WAIT. `replies` is the number of replies before that of WAIT."""

    replies = 0


def install(url: str) -> None:
    """Changes all connections of this process. The server at `url` lists the commands that write."""
    with redis.Redis.from_url(url) as server:
        writes = {name.decode().upper() for name in server.command_list(category="write")} | {"EVAL", "EVALSHA"}
    base = redis.Connection
    pack, send, send_packed = base.pack_commands, base.send_command, base.send_packed_command
    read, disconnect = base.read_response, base.disconnect

    def is_write(command: Command) -> bool:
        name = command[0]
        return (name.decode() if isinstance(name, bytes) else str(name)).split()[0].upper() in writes

    def pack_commands(self: redis.Connection, commands: Iterable[Command]) -> list[bytes]:
        listed = list(commands)
        if not any(map(is_write, listed)):
            return list(pack(self, listed))
        packed = Packed(pack(self, [*listed, WAIT]))
        packed.replies = len(listed)
        return packed

    def send_command(self: redis.Connection, *command: object, **options: object) -> None:
        if is_write(command):
            self.send_packed_command(self.pack_commands([command]), options.get("check_health", True))
        else:
            send(self, *command, **options)

    def send_packed_command(self: redis.Connection, command: object, check_health: bool = True) -> None:
        send_packed(self, command, check_health)
        if isinstance(command, Packed):
            self.replies_before_wait = command.replies

    def count_reply(self: redis.Connection) -> None:
        if self.replies_before_wait:
            self.replies_before_wait -= 1
            if not self.replies_before_wait and read(self) < 1:
                raise RuntimeError("no replica has acknowledged a write")

    def read_response(self: redis.Connection, *arguments: object, **options: object) -> object:
        try:
            reply = read(self, *arguments, **options)
        except redis.ResponseError:
            count_reply(self)
            raise
        count_reply(self)
        return reply

    def reset(self: redis.Connection, *arguments: object, **options: object) -> None:
        self.replies_before_wait = 0
        disconnect(self, *arguments, **options)

    base.replies_before_wait = 0
    base.pack_commands, base.send_command, base.send_packed_command = pack_commands, send_command, send_packed_command
    base.read_response, base.disconnect = read_response, reset
