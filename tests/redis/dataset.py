"""Keys of all types and encodings, to compare the contents of a cluster before and after a change of its release."""

import contextlib
import hashlib
from collections.abc import Iterator

import servers
import wire

# The numbers of elements of a packed collection, and of a tree.
SIZES = {"small": 3, "large": 3000}
DATABASES = (0, 1, 2)
SCRIPT = "return 7"
# In the year 2100. Nodes report expiries to within a few milliseconds, so the reads ask for seconds, and this time is far
# from where the rounding changes.
EXPIRY_MILLIS = 4_102_444_800_250
# The commands that return a value of each type.
READS = {
    b"string": ["GET {key}"],
    b"hash": ["HGETALL {key}"],
    b"list": ["LRANGE {key} 0 -1"],
    b"set": ["SORT_RO {key} ALPHA"],
    b"zset": ["ZRANGE {key} 0 -1 WITHSCORES"],
    b"stream": ["XRANGE {key} - +", "XINFO GROUPS {key}", "XPENDING {key} group"],
}
Contents = dict[str, wire.Reply]


def execute(connection: wire.Connection, line: str) -> wire.Reply:
    """Executes a command, which must succeed."""
    reply = connection.call(*wire.words(line))
    assert all(it.kind != b"-" for it in (reply, *reply.items)), f"{line[:60]}: {reply}"
    return reply


def writes(step: int) -> Iterator[str]:
    """Commands on all types of values. Each step changes the keys of the earlier ones."""
    expiry = EXPIRY_MILLIS + 1000 * step
    yield from (f"SET plain:{number} {step}" for number in range(step, 100))
    yield f"DEL plain:{step}"
    yield from (f'SET "\\x80\\xff\\x00" "\\xfe{step}"', f'SET "" {step}', 'SET empty ""', "INCR counter")
    yield from (f"SET expiring:{step} 1 PXAT {expiry}", f"SET expired:{step} 1", f"PEXPIREAT expired:{step} 1")
    yield from (f'APPEND long "{step}"*5000', f"SETRANGE long 300 changed{step}", f"SETBIT bits {step * 100} 1")
    for name, size in SIZES.items():
        new = [f"{step + 1}{number:05}" for number in range(size)]
        once, twice = " ".join(new), " ".join(f"{it} {it}" for it in new)
        yield from (f"HSET hash:{name} {twice}", f"HDEL hash:{name} {new[0]}", f"HINCRBY hash:{name} {new[1]} 5")
        yield from (f"RPUSH list:{name} {once}", f"LMOVE list:{name} moved LEFT RIGHT")
        yield f"PEXPIREAT list:{name} {expiry}"
        yield from (f"SADD set:{name} {once}", f"SREM set:{name} {new[0]}")
        yield from (f"ZADD zset:{name} {twice}", f"ZPOPMIN zset:{name}", f"ZINCRBY zset:{name} 0.5 {new[1]}")
    yield from (f"RPUSH emptied {step}", "LPOP emptied", f"MSET one {step} other {step}", f"RENAME one renamed:{step}")
    yield from ("MULTI", "INCR first", "INCR second", "EXEC")
    yield f'SCRIPT LOAD "{SCRIPT}"'
    yield from ("SELECT 1", f"SET database:{step} 1", "SELECT 2", "SET flushed 1", "FLUSHDB", f"SET kept:{step} 1")
    yield "SELECT 0"
    yield f'APPEND string:large "{step}"*1200000'
    for name, size in SIZES.items():
        yield from (f"HSET fields:{name} " + " ".join(f"{step}:{number} 1" for number in range(size)),
                    f"HPEXPIREAT fields:{name} {EXPIRY_MILLIS} FIELDS 1 {step}:0",
                    f"HPEXPIREAT fields:{name} 1 FIELDS 1 {step}:1")
        yield f"PFADD estimate:{name} " + " ".join(f"{step}:{number}" for number in range(size))
        yield (f"EVAL \"for i = 1, {size // 10 + 3} do redis.call('XADD', KEYS[1], '{step + 1}-' .. i, 'field', i) end\" "
               f"1 stream:{name}")
        if step == 0:
            yield f"XGROUP CREATE stream:{name} group 0"
        yield f"XREADGROUP GROUP group consumer{step} COUNT 2 STREAMS stream:{name} >"
        yield from (f"XACK stream:{name} group 1-{step + 1}", f"XDEL stream:{name} {step + 1}-3")
    yield f"GEOADD places 13.{step} 38.1 place{step}"


def write(address: servers.Address, step: int) -> None:
    """Creates the keys in step 0, and changes them in later steps."""
    with contextlib.closing(wire.Connection(address)) as connection:
        for line in writes(step):
            execute(connection, line)


def reads(connection: wire.Connection, key: bytes) -> Iterator[str]:
    """The commands that return all that is stored under a key."""
    name = wire.quoted(key)
    yield from (it.format(key=name) for it in READS[connection.call(b"TYPE", key).data])
    yield f"EXPIRETIME {name}"
    if key.startswith(b"fields:"):
        yield f"HEXPIRETIME {name} FIELDS 3 0:0 0:1 0:2"
    if key.startswith(b"estimate:"):
        yield f"PFCOUNT {name}"


def read(address: servers.Address) -> Contents:
    """The replies to the reads of all keys, by database and command."""
    with contextlib.closing(wire.Connection(address)) as connection:
        contents = {"script": execute(connection, f"EVALSHA {hashlib.sha1(SCRIPT.encode()).hexdigest()} 0")}
        for database in DATABASES:
            execute(connection, f"SELECT {database}")
            for key in execute(connection, "KEYS *").items:
                contents |= {f"{database} {line}": execute(connection, line) for line in reads(connection, key.data)}
    assert {"0 GET \"counter\"", "1 GET \"database:0\""} <= contents.keys(), f"keys are missing: {[*contents][:10]}"
    return contents


def compare(address: servers.Address, expected: Contents) -> None:
    """Checks that a node returns exactly these contents."""
    found = read(address)
    different = [f"{it}: {str(found.get(it))[:80]} instead of {str(expected.get(it))[:80]}"
                 for it in sorted(found | expected) if found.get(it) != expected.get(it)]
    assert not different, f"{len(different)} of {len(expected)} replies differ: {different[:5]}"
