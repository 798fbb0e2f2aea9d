"""Generates random sequences of all commands on a few shared keys, also in transactions and scripts. The same seed gives the
same steps, and a longer sequence starts with the steps of a shorter one.

Replies do not depend on when a command arrives: expiry times are either long past, or far from each other and from the
current time.
"""

import hashlib
import random
from collections.abc import Sequence

import syntax

Words = list[bytes]

# The keys that only ever hold values of one type. The members of `equal` have the same score.
KEYS = {"string": [b"s1", b"s2"], "number": [b"n"], "real": [b"f"], "hash": [b"h1", b"h2"], "list": [b"l1", b"l2"],
        "set": [b"t1", b"t2"], "sorted": [b"z1", b"z2"], "equal": [b"e"]}
# Keys for values of all types.
MIXED = [b"x", b"\xff\x00 \r\n"]
ALL_KEYS = [*(key for keys in KEYS.values() for key in keys), *MIXED]
MIXED_CHANCE = 0.15
VALUES = [b"", b"0", b"1", b"-1", b"10", b"007", b" 1", b"3.5", b"-0.25", b"1e3", b"9223372036854775807",
          b"-9223372036854775808", b"9223372036854775808", b"text", b"two words", b"\x00\xff\r\n", b"$-1\r\n", b"x" * 300,
          b"y" * 20_000]
INTEGERS = [b"0", b"1", b"-1", b"5", b"-7", b"1000"]
UNUSUAL_INTEGERS = [b"9223372036854775807", b"-9223372036854775808", b"9223372036854775808", b"x", b"", b"1.5", b"01", b" 1"]
# Words that most arguments can be instead.
UNUSUAL = [*UNUSUAL_INTEGERS, b"-1", b"u64", b"i0", b"#x", b"(x", b"nan", b"-inf"]
UNUSUAL_CHANCE = 0.03
# Keys with this ending get only numbers as members, so that SORT succeeds.
NUMBERS_END = b"2"
NUMBERS = [b"1", b"2", b"10", b"-3", b"2.5", b"1e2"]
# Numbers for INCRBYFLOAT, and invalid ones. None is out of range, because Redis would keep `errno` and fail the next SORT.
DECIMALS = [b"0", b"1", b"-1", b"0.5", b"-0.25", b"1.5e2", b"100", b"3.0", b"-7", b"2.75", b"0.1", b"-0.7", b"1e-17",
            b"9007199254740993", b"0x1.8p1", b"x", b"nan", b"inf", b""]
# The words for other arguments.
WORDS = {
    # Redis keeps the order of the fields only if all names and values are short.
    "field": [b"a", b"b", b"c", b"dd", b"", b"\xff\r\n"],
    "text": [b"", b"1", b"-5", b"text", b"two words", b"\x00\xff\r\n", b"t" * 60],
    "number_field": [b"number", b"number", b"number", b"a"],
    "real_field": [b"real", b"real", b"real", b"a"],
    "distance": [b"0", b"0", b"1", b"2", b"5", b"7", b"13", b"100"],
    "index": [b"0", b"0", b"1", b"2", b"3", b"-1", b"-1", b"-2", b"-3", b"100", b"-100"],
    "count": [b"0", b"1", b"1", b"2", b"3", b"-1", b"-2", b"-5", b"100"],
    "place": [b"0", b"1", b"8", b"13", b"100", b"#0", b"#1", b"#3"],
    "width": [b"u8", b"i8", b"u1", b"i1", b"u4", b"i5", b"u16", b"i64", b"u63"],
    "score": [b"0", b"1", b"1", b"2", b"-1", b"2.5", b"-0.25", b"1e3", b"inf", b"-inf"],
    "names": [b"*", b"?1", b"[st]*", b"s1", b"nothing*", b"*\n"],
    "members": [b"*", b"a*", b"?", b"[0-9]*", b"nothing"],
    "type": [b"string", b"hash", b"list", b"set", b"zset", b"ZSET", b"nothing"],
    "all": [b"1000"],
    "got": [b"#", b"#", b"nothing"],
    "unsorted": [b"nosort"],
    "database": [b"0", b"0", b"0", b"1", b"2", b"16", b"x"],
    "user": [b"default"],
    "word": [b"word", b"w", b"two words", b""],
    "section": [b"server", b"memory", b"everything", b"nothing"],
    "command": [b"get", b"SET", b"nothing"],
    "setting": [b"databases", b"timeout", b"save", b"appendonly", b"nothing"],
}
# The lower and the upper limits of ranges.
LIMITS = {
    "indexes": ([b"0", b"0", b"1", b"2", b"-3", b"-100"], [b"-1", b"-1", b"1", b"3", b"-2", b"100"]),
    "bounds": ([b"-inf", b"-inf", b"0", b"(0", b"1", b"-1"], [b"+inf", b"inf", b"(2.5", b"2", b"1", b"1e3"]),
    "edges": ([b"-", b"-", b"[a", b"(a", b"[", b"[1"], [b"+", b"+", b"[b", b"(c", b"[c", b"[a"]),
}
MEMBERS = [b"a", b"b", b"c", b"ab", b"1", b"10", b"", b"\xff\x00", b"m" * 70]
WEIGHTS = [b"1", b"2", b"0", b"-1", b"0.5", b"inf", b"x"]
# The minimum difference between two expiry times, in seconds. Each time is used once. The difference is so large that no
# time passes, and no comparison of two times changes, while the commands run.
SECONDS_APART = 10_000
TIMES = 20_000
FAR = 4_102_444_800
PASSED = [b"0", b"-1", b"-1000"]
NO_TIMES = [b"0", b"-1", b"x", b"", b"9223372036854775807", b"99999999999999999999"]

# Scripts that execute the commands in their arguments. The second one gets several commands, each after its length.
ONE = b"return redis.call(unpack(ARGV))"
SEVERAL = (b"local r, i = {}, 1 while ARGV[i] do local last = i + ARGV[i] "
           b"r[#r + 1] = redis.pcall(unpack(ARGV, i + 1, last)) or false i = last + 1 end return r")
SCRIPTS = [ONE, b"redis.setresp(3) " + ONE, SEVERAL, b"redis.setresp(3) " + SEVERAL]
DIGESTS = {hashlib.sha1(text).hexdigest().encode(): text for text in SCRIPTS}
COMMANDS_IN_SCRIPT = 5
# Commands that scripts do not contain. Unlike in Redis, scripts cannot delete all keys. Unlike in Redis 7.0, they
# can call all blocking commands.
NOT_IN_SCRIPTS = {"FLUSHDB", "FLUSHALL", "BLPOP", "BRPOP", "BLMOVE", "BRPOPLPUSH", "BZPOPMIN", "BZPOPMAX"}
# Commands that change their keys even if the value stays the same. Others may be executed after WATCH only if they read: in
# Redis, they abort the transaction.
CHANGES = {"APPEND", "DECR", "DEL", "GETDEL", "INCR", "LPOP", "LPUSH", "MSET", "RENAME", "RPUSH", "SET", "SETEX", "SETNX",
           "UNLINK"}
# Commands that wait for an element. Their arguments are never modified, because another timeout could block forever.
BLOCKING = {b"BLPOP", b"BRPOP", b"BLMOVE", b"BRPOPLPUSH", b"BLMPOP", b"BZPOPMIN", b"BZPOPMAX", b"BZMPOP"}
# Commands that store a first value for keys of each type.
FIRST = {"SET", "HSET", "RPUSH", "SADD", "ZADD"}
# Commands that add many members to a key. # stands for the number of a member. Nodes store large collections in another
# format, and change many members at once in another way.
LARGE = {"hash": b"HSET # text", "list": b"RPUSH #", "set": b"SADD #", "sorted": b"ZADD 1 #", "equal": b"ZADD 0 #"}
LARGE_COUNTS = [32, 40, 300]
LARGE_CHANCE = 0.5
# The chances per step.
MULTI_CHANCE = 0.03
MULTI_AFTER_WATCH_CHANCE = 0.6
EXEC_CHANCE = 0.12
SCRIPT_CHANCE = 0.06
RARE_CHANCE = 0.003
CHANGED_CHANCE = 0.05


class Arguments:
    """Random arguments. Each kind is a method, or a list of words."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.used: set[int] = set()
        # The key that was drawn last.
        self.last = b""
        # If set, all keys are this one.
        self.only: bytes | None = None
        self.key_count = 0

    def __call__(self, name: str) -> Words:
        if name in KEYS:
            return [self.key_of(name)]
        if name in WORDS:
            return [self.one_of(WORDS[name])]
        if name in LIMITS:
            limits = [self.one_of(words) for words in LIMITS[name]]
            return limits if self.random.random() < 0.7 else limits[::-1]
        found: Words = getattr(self, name)()
        return found

    def one_of(self, words: Words) -> bytes:
        """One of these words, or sometimes an unusual one."""
        return self.random.choice(UNUSUAL if self.random.random() < UNUSUAL_CHANCE else words)

    def key_of(self, *types: str) -> bytes:
        """A key that can hold a value of one of these types."""
        keys = MIXED if self.random.random() < MIXED_CHANCE and types[0] not in ("real", "equal") else KEYS[
            self.random.choice(types)]
        self.last = self.only or self.random.choice(keys)
        return self.last

    def numbered(self, *types: str) -> Words:
        """Several keys after their number."""
        self.key_count = self.random.randint(1, 3)
        return [b"%d" % self.key_count, *(self.key_of(*types) for _ in range(self.key_count))]

    def key(self) -> Words:
        self.last = self.only or self.random.choice(ALL_KEYS)
        return [self.last]

    def pair(self) -> Words:
        """Two keys. The second one can hold the value of the first one."""
        name = self.random.choice(list(KEYS))
        source = self.key_of(name)
        return [source, self.random.choice(MIXED) if source in MIXED else self.key_of(name)]

    def ordered(self) -> Words:
        """A collection with a defined order."""
        self.last = self.only or self.random.choice([*KEYS["list"], *KEYS["sorted"]])
        return [self.last]

    def lists(self) -> Words:
        return self.numbered("list")

    def sets(self) -> Words:
        return self.numbered("set")

    def sorted_sets(self) -> Words:
        return self.numbered("sorted")

    def sources(self) -> Words:
        return self.numbered("sorted", "sorted", "set")

    def fields(self) -> Words:
        """Several fields after their number."""
        count = self.random.randint(1, 3)
        return [b"%d" % count, *self.random.choices(WORDS["field"], k=count)]

    def weights(self) -> Words:
        return self.random.choices(WEIGHTS[:-1] if self.random.random() < 0.9 else WEIGHTS, k=self.key_count)

    def timeout(self) -> Words:
        return [self.random.choice([b"-1", b"x"]) if self.random.random() < UNUSUAL_CHANCE else b"0.01"]

    def value(self) -> Words:
        return [self.random.choice(VALUES)]

    def script(self) -> Words:
        return [self.random.choice(SCRIPTS)]

    def digest(self) -> Words:
        return [self.random.choice([*DIGESTS, b"0" * 40])]

    def decimal(self) -> Words:
        return [self.random.choice(DECIMALS)]

    def member(self) -> Words:
        return [self.random.choice(NUMBERS if self.last.endswith(NUMBERS_END) else MEMBERS)]

    def integer(self) -> Words:
        return [self.random.choice(UNUSUAL_INTEGERS if self.random.random() < UNUSUAL_CHANCE else INTEGERS)]

    def fresh(self) -> int:
        """A time that has not been used yet."""
        number = self.random.randint(1, TIMES)
        while number in self.used:
            number = self.random.randint(1, TIMES)
        self.used.add(number)
        return number * SECONDS_APART

    def time(self, text: int, unusual: Sequence[bytes] = ()) -> Words:
        """This time, or sometimes an invalid or unusual one."""
        chance = self.random.random()
        if chance < 0.1:
            return [self.random.choice(NO_TIMES)]
        return [self.random.choice(unusual) if unusual and chance < 0.2 else b"%d" % text]

    def seconds(self) -> Words:
        return self.time(self.fresh())

    def millis(self) -> Words:
        return self.time(1000 * self.fresh())

    def seconds_or_past(self) -> Words:
        return self.time(self.fresh(), PASSED)

    def millis_or_past(self) -> Words:
        return self.time(1000 * self.fresh(), PASSED)

    def future(self) -> Words:
        """An absolute time in seconds since the Unix epoch."""
        return self.time(FAR + self.fresh())

    def future_millis(self) -> Words:
        return self.time(1000 * (FAR + self.fresh()))

    def moment(self) -> Words:
        """As `future`, or a time that has passed. Redis still counts keys that SET stores with such a time."""
        return self.time(FAR + self.fresh(), [b"1"])

    def moment_millis(self) -> Words:
        return self.time(1000 * (FAR + self.fresh()), [b"1"])


class Pipeline:
    """A generator of steps. A step has the commands that belong together."""

    def __init__(self, seed: int) -> None:
        self.arguments = Arguments(seed)
        self.random = self.arguments.random
        self.is_watching = self.is_multi = False
        self.due = self.first_values()

    def first_values(self) -> list[list[Words]]:
        """Steps that store a value for most keys."""
        found = {command.parts[0].word: command for command in syntax.commands() if command.name in FIRST and command.weight}
        steps = [[found[kind].draw(self.random, self.arguments)] for kind, keys in KEYS.items() for _ in keys]
        if self.random.random() < LARGE_CHANCE:
            kind = self.random.choice(list(LARGE))
            name, *parts = LARGE[kind].split()
            numbers = [b"%d" % number for number in range(self.random.choice(LARGE_COUNTS))]
            members = [part.replace(b"#", number) for number in numbers for part in parts]
            steps.append([[name, self.random.choice(KEYS[kind]), *members]])
        return steps

    def next(self) -> list[Words]:
        if self.due:
            return self.due.pop()
        chance = self.random.random()
        if chance < RARE_CHANCE:
            stray = self.random.choice([b"EXEC", b"DISCARD", b"MULTI", b"RESET", b"QUIT"])
            self.is_multi |= stray == b"MULTI"
            return [[stray]]
        if chance < (EXEC_CHANCE if self.is_multi else MULTI_AFTER_WATCH_CHANCE if self.is_watching else MULTI_CHANCE):
            return self.boundary()
        if self.random.random() < SCRIPT_CHANCE and (self.is_multi or not self.is_watching):
            return self.script()
        return self.plain()

    def boundary(self) -> list[Words]:
        """Begins or ends a transaction, or watches keys."""
        if self.is_multi:
            self.is_multi = self.is_watching = False
            return [[b"DISCARD" if self.random.random() < 0.05 else b"EXEC"]]
        if not self.is_watching and self.random.random() < 0.5:
            self.is_watching = True
            return [[b"WATCH", *(self.arguments.key()[0] for _ in range(self.random.randint(1, 3)))]]
        self.is_multi = True
        return [[b"MULTI"]]

    def drawn(self, found: Sequence[syntax.Command]) -> list[Words]:
        command = self.random.choices(found, [command.weight for command in found])[0]
        words = with_32_bit_index(command.draw(self.random, self.arguments))
        if command.name == "SPOP":
            # The remaining members are random.
            return [words, [b"DEL", words[1]]]
        if command.name.startswith("FLUSH"):
            self.due = self.first_values()
        return [words]

    def plain(self) -> list[Words]:
        # The replies of a transaction with watched keys all have the protocol that HELLO selects.
        found = [command for command in syntax.commands() if not (self.is_multi and command.name == "HELLO")]
        if self.is_watching and not self.is_multi:
            found = [command for command in found if command.name in CHANGES or not is_write(command)]
        drawn = self.drawn(found)
        # Do not modify a command if another one depends on it. In a transaction, one invalid command discards all others.
        change = 1.0 if len(drawn) > 1 else self.random.random() * (5 if self.is_multi else 1)
        return [with_default_user(self.changed(words, change)) for words in drawn]

    def changed(self, words: Words, change: float) -> Words:
        if words[0] in BLOCKING:
            return words
        if change < 0.01:
            return words[:-1] or [b"GET"]
        if change < 0.02:
            return [*words, self.random.choice(INTEGERS)]
        if change < 0.04 and len(words) > 2 and not words[0].endswith((b"FLOAT", b"SCAN")):
            at = self.random.randrange(2, len(words))
            if words[0] == b"ZADD" and words[1] in KEYS["equal"]:
                # Replace a member, never a score: Redis does not define lexical ranges of different scores.
                at |= 1
            return with_32_bit_index([*words[:at], self.random.choice(UNUSUAL_INTEGERS), *words[at + 1:]])
        if change < 0.1:
            return [words[0].lower(), *words[1:]]
        return words

    def script(self) -> list[Words]:
        """A script that executes random commands, on one key or on several."""
        name = self.random.choice([b"EVAL", b"EVAL", b"EVAL", b"EVAL_RO", b"EVALSHA", b"EVALSHA_RO"])
        allowed = [command for command in syntax.commands() if command.name not in NOT_IN_SCRIPTS
                   and not (name.endswith(b"_RO") and is_write(command))]
        keys = self.random.choices(ALL_KEYS, k=self.random.randint(0, 3))
        if self.random.random() < 0.5:
            kind = self.random.choice(list(KEYS))
            keys = [self.random.choice(KEYS[kind])]
            self.arguments.only = keys[0]
            allowed = [command for command in allowed if command.names() & {kind, "key"}]
        text = self.random.choice(SCRIPTS)
        count = self.random.randint(1, COMMANDS_IN_SCRIPT) if text.endswith(SEVERAL) else 1
        drawn = [self.drawn(allowed) for _ in range(count)]
        self.arguments.only = None
        if text.endswith(SEVERAL):
            arguments = [word for step in drawn for words in step for word in (b"%d" % len(words), *words)]
        else:
            arguments = drawn[0][0]
        after = drawn[0][1:] if text.endswith(ONE) else []
        digest = next(digest for digest, other in DIGESTS.items() if other == text)
        loaded = [[b"SCRIPT", b"LOAD", text]] if b"SHA" in name else []
        called = [name, digest if loaded else text, b"%d" % len(keys), *keys, *arguments]
        return [*loaded, called, *after]


def with_default_user(words: Words) -> Words:
    """Replaces the user of AUTH and HELLO, because Redis 7.4 does not answer a wrong user in a pipeline."""
    names = [word.upper() for word in words[:-2]]
    if b"AUTH" not in names or names[0] not in (b"AUTH", b"HELLO"):
        return words
    at = names.index(b"AUTH") + 1
    return [*words[:at], b"default", *words[at + 1:]]


def with_32_bit_index(words: Words) -> Words:
    """Replaces a 64-bit index of LSET, because Redis truncates it to 32 bits and then overwrites another element."""
    if words[0] != b"LSET":
        return words
    limits = {b"9223372036854775807": b"2147483647", b"-9223372036854775808": b"-2147483648"}
    return [*words[:2], limits.get(words[2], words[2]), *words[3:]]


def is_write(command: syntax.Command) -> bool:
    row = syntax.rows().get(command.name)
    return row is not None and row.is_write


def steps(seed: int, count: int) -> list[list[Words]]:
    drawn = Pipeline(seed)
    return [drawn.next() for _ in range(count)]


def nested(words: Sequence[bytes]) -> list[Sequence[bytes]]:
    """The commands that a script of a pipeline executes. Empty for other commands."""
    if len(words) < 3 or not words[0].upper().startswith(b"EVAL"):
        return []
    text = DIGESTS.get(words[1], words[1])
    if text not in SCRIPTS:
        return []
    rest = words[3 + int(words[2]):]
    if text.endswith(ONE):
        return [rest]
    commands = []
    while rest:
        end = int(rest[0]) + 1
        commands.append(rest[1:end])
        rest = rest[end:]
    return commands
