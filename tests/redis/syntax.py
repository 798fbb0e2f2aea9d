"""The syntax of all commands that a node supports.

A word in lower case stands for an argument (`pipelines.Arguments`), any other word for itself. [...] is optional, (a|b) is a
choice, and x... is repeated. Optional parts that follow each other can have any order. The number before a command is its
weight. `pipelines.Pipeline` decides when it generates the commands with weight 0.
"""

import dataclasses
import functools
import pathlib
import random
import re
from collections.abc import Callable

SYNTAX = """
8 GET string
8 SET string value [NX|XX] [GET] [EX seconds|PX millis|EXAT future|PXAT future_millis|KEEPTTL]
4 SET number integer
1 SET real decimal
1 SETNX string value
1 SETEX string seconds value
1 PSETEX string millis value
1 GETSET string value
1 GETDEL string
2 GETEX string [EX seconds|PX millis|EXAT moment|PXAT moment_millis|PERSIST]
1 STRLEN string
2 APPEND string value
1 GETRANGE string indexes
1 SUBSTR string indexes
1 SETRANGE string distance value
1 LCS string string [LEN|IDX] [MINMATCHLEN count] [WITHMATCHLEN]
2 INCR number
2 DECR number
1 INCRBY number integer
1 DECRBY number integer
2 INCRBYFLOAT real decimal
2 MGET string...
2 MSET (string value)...
1 MSETNX (string value)...

1 SETBIT string distance (0|1)
1 GETBIT string distance
1 BITCOUNT string [indexes [BYTE|BIT]]
1 BITPOS string (0|1) [index [index [BYTE|BIT]]]
1 BITOP (AND|OR|XOR) string string...
1 BITOP NOT string string
2 BITFIELD string (GET width place|[OVERFLOW (WRAP|SAT|FAIL)] (SET|INCRBY) width place integer)...
1 BITFIELD_RO string (GET width place)...

1 DEL key...
1 UNLINK key...
1 EXISTS key...
1 TYPE key
1 TOUCH key...
1 RENAME pair
1 RENAMENX pair
1 COPY pair [DB database] [REPLACE]
1 MOVE key database
1 SCAN 0 COUNT all [MATCH names] [TYPE type]
1 KEYS names
1 DBSIZE
1 RANDOMKEY

1 EXPIRE key seconds_or_past [NX|XX] [GT|LT]
1 PEXPIRE key millis_or_past [NX|XX] [GT|LT]
1 EXPIREAT key moment [NX|XX] [GT|LT]
1 PEXPIREAT key moment_millis [NX|XX] [GT|LT]
2 TTL key
1 PTTL key
1 EXPIRETIME key
1 PEXPIRETIME key
1 PERSIST key

6 HSET hash (field text)...
1 HMSET hash (field text)...
1 HSETNX hash field text
1 HGET hash field
1 HMGET hash field...
4 HGETALL hash
1 HKEYS hash
1 HVALS hash
1 HLEN hash
1 HEXISTS hash field
1 HSTRLEN hash field
2 HDEL hash field...
2 HINCRBY hash number_field integer
2 HINCRBYFLOAT hash real_field decimal
2 HRANDFIELD hash [count [WITHVALUES]]
1 HSCAN hash 0 COUNT all [MATCH members] [NOVALUES]
1 HEXPIRE hash seconds_or_past [NX|XX|GT|LT] FIELDS fields
1 HPEXPIRE hash millis_or_past [NX|XX|GT|LT] FIELDS fields
1 HEXPIREAT hash moment [NX|XX|GT|LT] FIELDS fields
1 HPEXPIREAT hash moment_millis [NX|XX|GT|LT] FIELDS fields
1 HTTL hash FIELDS fields
1 HPTTL hash FIELDS fields
1 HEXPIRETIME hash FIELDS fields
1 HPEXPIRETIME hash FIELDS fields
1 HPERSIST hash FIELDS fields

6 RPUSH list member...
3 LPUSH list member...
1 RPUSHX list member...
1 LPUSHX list member...
1 LPOP list [count]
1 RPOP list [count]
4 LRANGE list (0 -1|indexes)
1 LLEN list
1 LINDEX list index
1 LSET list index member
1 LTRIM list indexes
2 LREM list count member
2 LINSERT list (BEFORE|AFTER) member member
2 LPOS list member [RANK count] [COUNT count] [MAXLEN count]
1 LMOVE list list (LEFT|RIGHT) (LEFT|RIGHT)
1 RPOPLPUSH list list
1 LMPOP lists (LEFT|RIGHT) [COUNT count]
1 BLPOP list... timeout
1 BRPOP list... timeout
1 BLMOVE list list (LEFT|RIGHT) (LEFT|RIGHT) timeout
1 BRPOPLPUSH list list timeout
1 BLMPOP timeout lists (LEFT|RIGHT) [COUNT count]

8 SADD set member...
2 SREM set member...
1 SISMEMBER set member
1 SMISMEMBER set member...
4 SMEMBERS set
1 SCARD set
1 SPOP set [count]
2 SRANDMEMBER set [count]
1 SMOVE set set member
1 SSCAN set 0 COUNT all [MATCH members]
1 SINTER set...
1 SUNION set...
1 SDIFF set...
1 SINTERCARD sets [LIMIT count]
1 SINTERSTORE set set...
1 SUNIONSTORE set set...
1 SDIFFSTORE set set...

10 ZADD sorted [NX|XX] [GT|LT] [CH] (score member)...
1 ZADD sorted [NX|XX] [GT|LT] [CH] INCR score member
3 ZADD equal (0 member)...
1 ZINCRBY sorted score member
1 ZREM (sorted|equal) member...
1 ZSCORE sorted member
1 ZMSCORE sorted member...
1 ZCARD (sorted|equal)
1 ZRANK (sorted|equal) member [WITHSCORE]
1 ZREVRANK (sorted|equal) member [WITHSCORE]
1 ZPOPMIN (sorted|equal) [count]
1 ZPOPMAX (sorted|equal) [count]
1 ZMPOP sorted_sets (MIN|MAX) [COUNT count]
1 BZPOPMIN (sorted|equal)... timeout
1 BZPOPMAX (sorted|equal)... timeout
1 BZMPOP timeout sorted_sets (MIN|MAX) [COUNT count]
1 ZRANDMEMBER sorted [count [WITHSCORES]]
1 ZSCAN sorted 0 COUNT all [MATCH members]
3 ZRANGE sorted 0 -1 WITHSCORES
1 ZRANGE sorted indexes [REV] [WITHSCORES]
1 ZRANGE sorted bounds BYSCORE [REV] [LIMIT distance count] [WITHSCORES]
1 ZRANGE equal edges BYLEX [REV] [LIMIT distance count]
1 ZREVRANGE sorted indexes [WITHSCORES]
1 ZRANGEBYSCORE sorted bounds [LIMIT distance count] [WITHSCORES]
1 ZREVRANGEBYSCORE sorted bounds [LIMIT distance count] [WITHSCORES]
1 ZRANGEBYLEX equal edges [LIMIT distance count]
1 ZREVRANGEBYLEX equal edges [LIMIT distance count]
1 ZRANGESTORE sorted sorted indexes [REV]
1 ZRANGESTORE sorted sorted bounds BYSCORE [REV] [LIMIT distance count]
1 ZRANGESTORE sorted equal edges BYLEX [REV] [LIMIT distance count]
1 ZCOUNT sorted bounds
1 ZLEXCOUNT equal edges
1 ZREMRANGEBYRANK (sorted|equal) indexes
1 ZREMRANGEBYSCORE sorted bounds
1 ZREMRANGEBYLEX equal edges
1 ZUNION sources [WEIGHTS weights] [AGGREGATE (SUM|MIN|MAX)] [WITHSCORES]
1 ZINTER sources [WEIGHTS weights] [AGGREGATE (SUM|MIN|MAX)] [WITHSCORES]
1 ZDIFF sources [WITHSCORES]
1 ZINTERCARD sources [LIMIT count]
1 ZUNIONSTORE sorted sources [WEIGHTS weights] [AGGREGATE (SUM|MIN|MAX)]
1 ZINTERSTORE sorted sources [WEIGHTS weights] [AGGREGATE (SUM|MIN|MAX)]
1 ZDIFFSTORE sorted sources

2 SORT set [LIMIT distance count] [GET got] [GET got] [ASC|DESC] [ALPHA] [STORE list]
2 SORT ordered [BY unsorted] [LIMIT distance count] [GET got] [ASC|DESC] [ALPHA] [STORE list]
1 SORT_RO set [LIMIT distance count] [GET got] [ASC|DESC] [ALPHA]
1 SORT_RO ordered [BY unsorted] [LIMIT distance count] [GET got] [GET got] [ASC|DESC] [ALPHA]

2 OBJECT (ENCODING|REFCOUNT|IDLETIME|FREQ) key
1 OBJECT HELP
1 MEMORY USAGE key [SAMPLES count]

1 PUBLISH word value
1 SPUBLISH word value
1 PUBSUB (CHANNELS [names]|NUMSUB word...|NUMPAT|SHARDCHANNELS [names]|SHARDNUMSUB word...)

1 SELECT database
1 AUTH [user] word
1 HELLO [(2|3) [AUTH user word] [SETNAME word]]
1 INFO [section]
1 CLIENT (GETNAME|ID|SETNAME word|NO-EVICT (ON|OFF))
1 PING [word]
1 ECHO value
1 TIME
1 COMMAND (COUNT|INFO command)
1 CONFIG GET setting...
1 NOSUCH key

0 MULTI
0 EXEC
0 DISCARD
0 WATCH key...
1 UNWATCH
1 FLUSHDB [ASYNC|SYNC]
1 FLUSHALL [ASYNC|SYNC]
0 EVAL script
0 EVALSHA digest
0 EVAL_RO script
0 EVALSHA_RO digest
1 SCRIPT (LOAD script|EXISTS digest|FLUSH|KILL)
0 RESET
0 QUIT
0 CLIENT (SETINFO|NO-TOUCH|REPLY)

0 SET string value IFEQ value
0 DELIFEQ string value
0 MSETEX count (string value)... [NX|XX] [EX|PX|EXAT|PXAT|KEEPTTL]
0 HGETDEL hash FIELDS fields
0 HGETEX hash [EX|PX|EXAT|PXAT|PERSIST] FIELDS fields
0 HSETEX hash [FNX|FXX] [EX|PX|EXAT|PXAT|KEEPTTL] FIELDS count (field text)...
0 DUMP key
0 DUMPEX key
0 DATAID
0 ALLKEYS
0 DEADLINE millis
0 BACKUP (BEGIN count|CHANGES count count|CUT count count)
0 RESTORE key millis value [REPLACE] [ABSTTL] [IDLETIME|FREQ]
0 XADD key [NOMKSTREAM] [MAXLEN|MINID] [LIMIT]
0 XTRIM key (MAXLEN|MINID) [LIMIT]
0 XLEN key
0 XDEL key
0 XRANGE key [COUNT]
0 XREVRANGE key [COUNT]
0 XREAD [COUNT] [BLOCK]
0 XREADGROUP [COUNT] [BLOCK] [NOACK]
0 XSETID key [ENTRIESADDED] [MAXDELETEDID]
0 XINFO (CONSUMERS|GROUPS|STREAM)
0 XGROUP (CREATE|CREATECONSUMER|DELCONSUMER|DESTROY|SETID)
0 XACK key
0 XPENDING key [IDLE]
0 XCLAIM key [IDLE] [TIME] [RETRYCOUNT] [FORCE] [JUSTID] [LASTID]
0 XAUTOCLAIM key [COUNT] [JUSTID]
0 PFADD key
0 PFCOUNT key...
0 PFMERGE key...
0 GEOADD key [NX|XX] [CH]
0 GEOPOS key
0 GEOHASH key
0 GEODIST key
0 GEOSEARCH key
0 GEOSEARCHSTORE pair
0 GEORADIUS key
0 GEORADIUS_RO key
0 GEORADIUSBYMEMBER key
0 GEORADIUSBYMEMBER_RO key
0 CONFIG SET
0 ACL WHOAMI

0 SUBSCRIBE word...
0 PSUBSCRIBE names...
0 SSUBSCRIBE word...
0 UNSUBSCRIBE [word...]
0 PUNSUBSCRIBE [names...]
0 SUNSUBSCRIBE [word...]
0 CLIENT TRACKING (ON|OFF) [REDIRECT integer] [BCAST] [PREFIX word] [OPTIN|OPTOUT] [NOLOOP]
0 CLIENT (CACHING (YES|NO)|TRACKINGINFO|GETREDIR|UNBLOCK integer [TIMEOUT|ERROR])

0 CLUSTER (INFO|SLOTS|SHARDS|NODES|MYID|KEYSLOT key)
0 ASKING
0 READONLY
0 READWRITE
0 ROLE
0 CLIENT (LIST|INFO|KILL)
0 SLOWLOG (GET [count]|LEN|RESET|HELP)
0 LATENCY (LATEST|HISTORY word|HISTOGRAM|RESET|DOCTOR|HELP)
0 MEMORY (STATS|DOCTOR)
0 COMMAND (GETKEYS command key|DOCS|LIST)
0 WAIT count count
0 MONITOR
"""
# Pipelines never contain the last three groups. The files in cases/ and moving.py test the first of these groups, and
# pushes.py the second one. The replies of the third one describe the server.

SOURCES = pathlib.Path(__file__).resolve().parents[2] / "crates" / "redis" / "src"
# Maximum number of repetitions.
REPEATED_MAX = 4
OPTION_CHANCE = 0.35
# Returns the words for an argument.
Argument = Callable[[str], list[bytes]]


@dataclasses.dataclass(frozen=True)
class Part:
    """A word, or a choice between several sequences of parts."""

    word: str = ""
    choices: tuple[tuple["Part", ...], ...] = ()
    is_optional: bool = False
    is_repeated: bool = False

    def draw(self, chance: random.Random, argument: Argument) -> list[bytes]:
        """Returns random words of this part."""
        count = chance.randint(1, REPEATED_MAX) if self.is_repeated else 1
        return [word for _ in range(count) for word in self.once(chance, argument)]

    def once(self, chance: random.Random, argument: Argument) -> list[bytes]:
        if self.choices:
            return draw(chance.choice(self.choices), chance, argument)
        return argument(self.word) if self.word.islower() else [self.word.encode()]

    def names(self) -> set[str]:
        """All words in this part, and the names of its arguments."""
        return {self.word}.union(*(part.names() for choice in self.choices for part in choice))


def draw(parts: tuple[Part, ...], chance: random.Random, argument: Argument) -> list[bytes]:
    """Returns random words for these parts. Draws and shuffles the optional ones."""
    words: list[bytes] = []
    options: list[list[bytes]] = []
    for part in (*parts, Part()):
        if part.is_optional:
            if chance.random() < OPTION_CHANCE:
                options.append(part.draw(chance, argument))
            continue
        chance.shuffle(options)
        words += [word for option in options for word in option]
        options = []
        if part.word or part.choices:
            words += part.draw(chance, argument)
    return words


@dataclasses.dataclass(frozen=True)
class Command:
    """A line of the syntax."""

    weight: int
    name: str
    parts: tuple[Part, ...]

    def draw(self, chance: random.Random, argument: Argument) -> list[bytes]:
        return [self.name.encode(), *draw(self.parts, chance, argument)]

    def names(self) -> set[str]:
        return set().union(*(part.names() for part in self.parts))


def parse(tokens: list[str]) -> tuple[tuple[Part, ...], ...]:
    """Parses tokens up to a closing bracket, and removes them. Returns the alternatives."""
    choices: list[list[Part]] = [[]]
    while tokens:
        token = tokens.pop(0)
        if token in ")]":
            break
        if token == "|":
            choices.append([])
        elif token == "...":
            choices[-1][-1] = dataclasses.replace(choices[-1][-1], is_repeated=True)
        elif token in "([":
            choices[-1].append(Part(choices=parse(tokens), is_optional=token == "["))
        else:
            choices[-1].append(Part(token))
    return tuple(map(tuple, choices))


@functools.cache
def commands() -> list[Command]:
    found = []
    for line in filter(None, SYNTAX.splitlines()):
        weight, name, *tokens = re.findall(r"\.\.\.|[][()|]|[^][()|\s.]+", line)
        found.append(Command(int(weight), name, parse(tokens)[0]))
    return found


@dataclasses.dataclass
class Row:
    """A command in the tables of the node."""

    is_write: bool
    options: set[str]


@functools.cache
def rows() -> dict[str, Row]:
    """The commands that a node supports, from its source code."""
    found: dict[str, Row] = {}
    pattern = re.compile(r'\b(read|read_one|write|other)\(\s*"(\w+)",\s*-?\d|\.options\(\s*"([^"]*)"')
    for path in sorted(SOURCES.rglob("*.rs")):
        row = Row(is_write=False, options=set())
        for kind, name, options in pattern.findall(path.read_text()):
            if kind:
                row = found[name.upper()] = Row(kind == "write", set())
            else:
                row.options.update(options.split())
    return found


def missing() -> list[str]:
    """The commands and options of a node that pipelines would not contain, and commands that a node does not support."""
    words: dict[str, set[str]] = {}
    for command in commands():
        words.setdefault(command.name, set()).update(command.names())
    lines = [f"{name} {option}" for name, row in rows().items() for option in sorted(row.options - words.get(name, set()))]
    return [*sorted({"NOSUCH", *rows()} ^ words.keys()), *lines]
