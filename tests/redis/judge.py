"""The accepted differences between the replies of Redis and shard-cache. All other replies must be identical."""

import dataclasses
import functools
import math
import re
import time
from collections.abc import Callable, Sequence

import pipelines
from wire import Reply, quoted

# The latest expiry time that a node supports, in seconds since the Unix epoch.
LATEST_SECONDS = 2**47 // 1000
# The encodings that a value can have, depending on its history.
ENCODINGS = ({b"int", b"embstr", b"raw"}, {b"listpack", b"listpackex", b"hashtable"}, {b"intset", b"listpack", b"hashtable"},
             {b"listpack", b"skiplist"}, {b"listpack", b"quicklist"})
FIELD_EXPIRIES = {b"HEXPIRE", b"HPEXPIRE", b"HEXPIREAT", b"HPEXPIREAT"}
# Wrong replies. No comparison may accept them; Judge.differs checks that.
WRONG = (Reply(b"-", b"ERR planted"), Reply(b"+", b"PLANTED"), Reply(b"$", None), Reply(b":", b"-987654321987654321"))


@dataclasses.dataclass
class Sent:
    """What the servers have got so far."""

    # The time since the first command. Times in replies may differ by it, because one server gets the commands after the
    # other one.
    seconds: float = 0.0
    words: set[bytes] = dataclasses.field(default_factory=set)


Condition = Callable[[Reply, Reply, Sent], bool]


@dataclasses.dataclass(frozen=True)
class Allowed:
    """An accepted difference: the commands, the reason, and a condition for both replies."""

    commands: str
    reason: str
    holds: Condition
    in_cluster: bool = False


def near(units: int) -> Condition:
    """Accepts similar times, given in `units` per second. A node reduces times beyond its maximum to the maximum."""
    def holds(theirs: Reply, ours: Reply, sent: Sent) -> bool:
        one, other = theirs.number, ours.number
        if one is None or other is None or one <= 0 or other <= 0:
            return False
        if one > other >= (LATEST_SECONDS - time.time() - 1) * units:
            return True
        return abs(one - other) <= (sent.seconds + 1) * units
    return holds


def each(holds: Condition) -> Condition:
    """Accepts arrays whose elements are equal or meet a condition."""
    def all_hold(theirs: Reply, ours: Reply, sent: Sent) -> bool:
        return len(theirs.items) == len(ours.items) > 0 and all(
            one == other or holds(one, other, sent) for one, other in zip(theirs.items, ours.items, strict=True))
    return all_hold


def moments(theirs: Reply, ours: Reply, sent: Sent) -> bool:
    """Accepts other times and idle times in a description of pending entries or consumers, and another radix tree."""
    if theirs.kind != ours.kind or len(theirs.items) != len(ours.items) or not ours.items:
        return False
    # In a pending entry, the time precedes the number of deliveries.
    is_entry = len(ours.items) in (3, 4) and [item.kind for item in ours.items[-2:]] == [b":", b":"]
    for at, (one, other) in enumerate(zip(theirs.items, ours.items, strict=True)):
        name = ours.items[at - 1].data if at and ours.items[at - 1].kind == b"$" else b""
        is_time = name in (b"idle", b"inactive", b"seen-time", b"active-time") or (is_entry and at == len(ours.items) - 2)
        is_near = is_time and min(one.number or 0, other.number or 0) >= 0 and (
            abs((one.number or 0) - (other.number or 0)) <= (sent.seconds + 1) * 1000)
        if not (one == other or is_near or name.startswith(b"radix-tree") or moments(one, other, sent)):
            return False
    return True


def clocks(theirs: Reply, ours: Reply, sent: Sent) -> bool:
    told = [[item.data for item in reply.items if item.kind == b"$" and item.data.isdigit()] for reply in (theirs, ours)]
    return len(told[0]) == len(told[1]) == 2 and abs(int(told[0][0]) - int(told[1][0])) <= sent.seconds + 1


def same_members(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    return theirs.kind == ours.kind and sorted(map(str, theirs.items)) == sorted(map(str, ours.items)) != []


def same_page(theirs: Reply, ours: Reply, sent: Sent) -> bool:
    """Accepts another order in the single page of a scan."""
    return (len(theirs.items) == len(ours.items) == 2 and theirs.items[0] == ours.items[0]
            and same_members(theirs.items[1], ours.items[1], sent))


def same_scores(theirs: Reply, ours: Reply, sent: Sent) -> bool:
    """Accepts another order in the single page of ZSCAN, and different texts for the same score."""
    if not (len(theirs.items) == len(ours.items) == 2 and theirs.items[0] == ours.items[0]):
        return False
    one, other = (sorted(zip(map(str, page.items[::2]), page.items[1::2], strict=False), key=lambda pair: pair[0])
                  for page in (theirs.items[1], ours.items[1]))
    return len(theirs.items[1].items) == len(ours.items[1].items) > 0 and all(
        left[0] == right[0] and nearly(left[1], right[1], sent) for left, right in zip(one, other, strict=True))


def reordered(size: int) -> Condition:
    """After a command that sets the expiry of a field, accepts another order of groups of `size` elements."""
    def groups(reply: Reply) -> list[str]:
        return sorted(str(reply.items[at:at + size]) for at in range(0, len(reply.items), size))

    def holds(theirs: Reply, ours: Reply, sent: Sent) -> bool:
        if len(theirs.items) == len(ours.items) == 2 and theirs.items[0] == ours.items[0] and ours.items[1].items:
            theirs, ours = theirs.items[1], ours.items[1]
        has_expiries = any(word.upper() in FIELD_EXPIRIES for word in sent.words)
        return has_expiries and theirs.kind == ours.kind and groups(theirs) == groups(ours) != []
    return holds


def random_members(theirs: Reply, ours: Reply, sent: Sent) -> bool:
    """Accepts other random members, if there are as many. Each must be a number or a word that was sent before."""
    if theirs.kind != ours.kind or (theirs.value is None) != (ours.value is None) or len(theirs.items) != len(ours.items):
        return False
    if theirs.items:
        return all(random_members(one, other, sent) for one, other in zip(theirs.items, ours.items, strict=True))
    return theirs == ours or (theirs.kind in (b"$", b",") and (ours.data in sent.words or is_number(ours.data)))


def is_number(data: bytes) -> bool:
    try:
        return math.isfinite(float(data))
    except ValueError:
        return False


def positive(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    return (theirs.number or 0) > 0 and (ours.number or 0) > 0


def counted(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    return theirs.number is not None and ours.number is not None and theirs.number >= 0 <= ours.number


def untracked(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    """Accepts the error that Redis has for policies without idle times."""
    text = b"ERR An LFU maxmemory policy is selected, idle time not tracked."
    return theirs.number is not None and ours.kind == b"-" and ours.data.startswith(text)


def greeting(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    """Accepts different values of the same type for `version` and `id`."""
    def known(reply: Reply) -> tuple[object, ...]:
        pairs = zip(reply.items[::2], reply.items[1::2], strict=True)
        return tuple((name, value.kind if name.data in (b"version", b"id") else value) for name, value in pairs)
    return theirs.kind == ours.kind and len(theirs.items) == 14 and known(theirs) == known(ours)


def description(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    """Accepts other figures in the sections of INFO."""
    title = re.compile(rb"^(?:txt:)?# \w+", re.MULTILINE)
    return (theirs.kind == ours.kind and theirs.kind in (b"$", b"=")
            and set(title.findall(theirs.data)) >= set(title.findall(ours.data)) != set())


def commands(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    """Accepts descriptions of commands that lack some properties. The properties that clients use must be equal."""
    def known(reply: Reply) -> tuple[object, ...]:
        return tuple((*command.items[:2], *command.items[3:6]) for command in reply.items)
    if theirs.kind != b"*" or ours.kind != b"*":
        return False
    # Without names, Redis describes all of its commands.
    return known(theirs) == known(ours) != () or len(theirs.items) >= len(ours.items) > 100


def encoding(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    """Accepts the encoding of a new value with the same contents."""
    both = {theirs.data, ours.data}
    return any(both <= names for names in ENCODINGS)


def flags(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    return len(theirs.items) == len(ours.items) > 0 and all(item.data in (b"0", b"1") for item in ours.items)


def about(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    one, other = theirs.number, ours.number
    return one is not None and other is not None and other >= 0 and abs(one - other) <= 5 + one // 20


def nearly(theirs: Reply, ours: Reply, sent: Sent) -> bool:
    """Accepts different texts for the same float. In arrays, all elements must be equal or such floats."""
    if theirs.kind != ours.kind:
        return False
    if theirs.items:
        return len(theirs.items) == len(ours.items) and all(
            one == other or nearly(one, other, sent) for one, other in zip(theirs.items, ours.items, strict=True))
    try:
        one, other = (float(reply.data) for reply in (theirs, ours) if reply.kind in (b"$", b","))
    except ValueError:
        return False
    return math.isclose(one, other, rel_tol=1e-15, abs_tol=1e-15)


def too_large(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    text = b"ERR string exceeds maximum allowed size"
    return theirs.kind == ours.kind == b"-" and theirs.data.startswith(text) and ours.data.startswith(text)


def as_text(theirs: Reply, ours: Reply, _sent: Sent) -> bool:
    """Accepts an error in which invalid UTF-8 has been replaced."""
    return theirs.kind == ours.kind == b"-" and theirs.data.decode(errors="replace") == ours.data.decode()


ALLOWED = [
    Allowed("TTL|EXPIRETIME", "time passes", near(1)),
    Allowed("PTTL|PEXPIRETIME", "time passes", near(1000)),
    Allowed("HTTL|HEXPIRETIME", "time passes", each(near(1))),
    Allowed("HPTTL|HPEXPIRETIME", "time passes", each(near(1000))),
    Allowed("XPENDING|XINFO", "time passes", moments),
    Allowed("TIME", "time passes", clocks),
    Allowed("KEYS", "the order is not defined", same_members),
    Allowed("SMEMBERS|SINTER|SUNION|SDIFF", "the order is not defined", same_members),
    Allowed("S?SCAN", "the order is not defined", same_page),
    Allowed("ZSCAN", "the order is not defined, and the same score can have different texts", same_scores),
    Allowed("HKEYS|HVALS|HSCAN", "Redis sorts the fields of a small hash by their expiries", reordered(1)),
    Allowed("HGETALL", "Redis sorts the fields of a small hash by their expiries", reordered(2)),
    Allowed("SPOP|SRANDMEMBER|HRANDFIELD|ZRANDMEMBER|RANDOMKEY", "the members are random", random_members),
    Allowed("INFO", "a node describes itself", description),
    Allowed("OBJECT ENCODING", "a node names the encoding of a new value", encoding),
    Allowed("OBJECT REFCOUNT", "a node shares no values between keys", counted),
    Allowed("OBJECT IDLETIME", "a node keeps no access times", untracked),
    Allowed("CONFIG GET", "the order is not defined", same_members),
    Allowed("COMMAND( INFO)?", "a node describes its own commands", commands),
    Allowed("COMMAND COUNT", "a node has fewer commands", positive),
    Allowed("HELLO", "the version and the connection id differ", greeting),
    Allowed("CLIENT ID", "the connection id differs", positive),
    Allowed("MEMORY USAGE", "the memory layout differs", positive),
    Allowed("B?Z(POPMIN|POPMAX|MPOP)|Z(ADD|INCRBY|M?SCORE|(REV)?RANGE(BYSCORE)?|UNION|INTER|DIFF)",
            "the same score can have different texts", nearly),
    Allowed("SETRANGE|SETBIT|BITFIELD", "the maximum size differs", too_large),
    Allowed("NOSUCH", "errors are text, so invalid UTF-8 is replaced", as_text),
    Allowed("SCRIPT EXISTS", "a node may not know the scripts that another one has executed", flags, in_cluster=True),
    Allowed("DBSIZE", "one owner counts each key, and may not have received the latest writes", about, in_cluster=True),
]


class Judge:
    """Compares the replies on one connection, in the order of the commands."""

    def __init__(self, nodes: int) -> None:
        self.in_cluster = nodes > 1
        self.began = time.monotonic()
        self.sent = Sent()
        self.queued: list[Sequence[bytes]] = []

    def differs(self, words: Sequence[bytes], theirs: Reply, ours: Reply) -> str | None:
        """Returns a description of the difference, if it is not accepted."""
        self.sent.words.update(words)
        self.sent.seconds = time.monotonic() - self.began
        queued = self.queued
        if theirs == Reply(b"+", b"QUEUED"):
            self.queued = [*queued, words]
        elif words[:1] and words[0].upper() in (b"EXEC", b"DISCARD"):
            self.queued = []
        if not self.same(words, theirs, ours, queued):
            return f"redis {theirs}, ours {ours}"
        if any(wrong not in (theirs, ours) and self.same(words, theirs, wrong, queued) for wrong in WRONG):
            return "the accepted difference is too broad: it would also accept a wrong reply"
        return None

    def same(self, words: Sequence[bytes], theirs: Reply, ours: Reply, queued: list[Sequence[bytes]]) -> bool:
        if theirs == ours:
            return True
        parts = queued if words[:1] and words[0].upper() == b"EXEC" else pipelines.nested(words)
        if len(theirs.items) == len(ours.items) == len(parts) > 0 and theirs.kind == ours.kind and self.all_same(
                parts, theirs, ours):
            return True
        if len(parts) == 1 and parts is not queued:
            return self.same(parts[0], theirs, ours, [])
        return any(allowed.holds(theirs, ours, self.sent) for allowed in allowed_for(b" ".join(words[:2])[:100].upper())
                   if self.in_cluster or not allowed.in_cluster)

    def all_same(self, commands: Sequence[Sequence[bytes]], theirs: Reply, ours: Reply) -> bool:
        """Compares the replies of several commands."""
        return all(self.same(words, one, other, [])
                   for words, one, other in zip(commands, theirs.items, ours.items, strict=True))


@functools.cache
def allowed_for(name: bytes) -> list[Allowed]:
    """The accepted differences for a command, given its first two words."""
    return [allowed for allowed in ALLOWED if re.match(rf"({allowed.commands})( |$)", name.decode("latin-1"))]


def shown(words: Sequence[bytes]) -> str:
    """Formats a command like a line of redis-cli."""
    plain = re.compile(rb"[\w*:+.?\[\]^-]{1,60}")
    return " ".join(word.decode() if plain.fullmatch(word) else quoted(word) for word in words)
