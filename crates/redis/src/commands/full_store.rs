//! How a full store treats the writes of commands and scripts.
//!
//! If a store can evict nothing, it rejects writes that need more room. Commands that lack the flag `denyoom` in Redis are
//! exempt, and take their room from the store's reserve.

use bytes::Bytes;
use smallvec::SmallVec;

use super::call::Call;
use crate::wire::parser::Arguments;

/// The writes without the flag `denyoom`, in lower case.
const ALLOW_OOM: &[&str] = &[
    "blmpop",
    "blpop",
    "brpop",
    "bzmpop",
    "bzpopmax",
    "bzpopmin",
    "del",
    "delifeq",
    "expire",
    "expireat",
    "getdel",
    "getex",
    "hdel",
    "hexpire",
    "hexpireat",
    "hgetdel",
    "hgetex",
    "hpersist",
    "hpexpire",
    "hpexpireat",
    "lmpop",
    "lpop",
    "lrem",
    "ltrim",
    "move",
    "persist",
    "pexpire",
    "pexpireat",
    "rename",
    "renamenx",
    "rpop",
    "smove",
    "spop",
    "srem",
    "unlink",
    "xack",
    "xautoclaim",
    "xclaim",
    "xdel",
    "xgroup",
    "xreadgroup",
    "xtrim",
    "zmpop",
    "zpopmax",
    "zpopmin",
    "zrem",
    "zremrangebylex",
    "zremrangebyrank",
    "zremrangebyscore",
];

/// Whether the command with this name may use the reserve, at least in some of its subcommands.
pub(super) const fn allows_oom(name: &str) -> bool {
    let mut rest = ALLOW_OOM;
    while let [first, others @ ..] = rest {
        if first.as_bytes().eq_ignore_ascii_case(name.as_bytes()) {
            return true;
        }
        rest = others;
    }
    false
}

/// Whether the subcommand has the flag `denyoom`, although other subcommands of its command lack it.
pub(super) fn is_denied_subcommand(command: &Arguments) -> bool {
    let is = |place, name: &[u8]| command.get(place).eq_ignore_ascii_case(name);
    is(0, b"xgroup") && (is(1, b"create") || is(1, b"createconsumer"))
}

/// The commands with which a script takes a job from a queue.
const POPS: &[&str] = &["lmove", "lpop", "rpop", "rpoplpush", "zpopmax", "zpopmin"];
/// The writes without a condition with which scripts take or renew locks, or store counters.
const OVERWRITES: &[&str] = &["set", "setex", "psetex", "getset", "mset", "hset"];
/// If a script has read more keys, all its later writes count as conditional.
const READ_KEYS_MAX: usize = 16;

/// Adapts the writes of one run of a script.
pub struct ScriptWrites {
    /// Whether all writes may use the reserve. As in Redis, the first write decides. `None` before it.
    allows_oom: Option<bool>,
    /// The names of the keys that the script has read. A later write of such a key is conditional, as in Redlock.
    read_keys: SmallVec<Bytes, 2>,
    /// Whether all further writes are conditional. After a pop they are, because BullMQ then locks the job with a plain SET.
    is_conditional: bool,
}

impl ScriptWrites {
    /// `allows_oom` is set if the script has the flag `allow-oom`.
    pub fn new(allows_oom: bool) -> Self {
        Self {
            allows_oom: allows_oom.then_some(true),
            read_keys: SmallVec::new(),
            is_conditional: false,
        }
    }

    /// Call this before the script executes a command.
    pub fn adapt(&mut self, call: &mut Call) {
        if !call.is_write {
            return self.note_reads(call.keys());
        }
        call.allows_oom |= *self.allows_oom.get_or_insert(call.allows_oom);
        let has_condition =
            self.is_conditional || call.keys().iter().any(|it| self.read_keys.contains(it));
        // Reentrant locks, such as those of Redisson, count the acquisitions of their holder in a hash.
        call.is_conditional =
            has_condition && call.is_any_of(OVERWRITES) || call.is_any_of(&["hincrby", "hsetnx"]);
        self.is_conditional |= call.is_any_of(POPS);
    }

    fn note_reads(&mut self, names: &[Bytes]) {
        for name in names {
            if !self.is_conditional && !self.read_keys.contains(name) {
                self.is_conditional = self.read_keys.len() == READ_KEYS_MAX;
                self.read_keys.push(name.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        commands::{entry::Entry, table::call_of},
        store::{Class, Retention},
    };

    /// The retention after commands on a key that has a stored value from `before`.
    fn retention(before: &str, commands: &str, is_script: bool) -> Retention {
        let execute = |commands: &str, entry: &mut Entry, is_script| {
            let mut writes = ScriptWrites::new(false);
            for words in commands.split_terminator("; ") {
                let mut call = call_of(&Vec::from_iter(words.split(' ')));
                if is_script {
                    writes.adapt(&mut call);
                }
                call.apply_to_one(entry);
            }
        };
        let mut entry = Entry::for_tests(None, None);
        execute(before, &mut entry, false);
        let mut entry = Entry::for_tests(entry.into_value(), None);
        execute(commands, &mut entry, is_script);
        entry.into_stored().value.unwrap().retention()
    }

    #[test]
    fn the_last_write_of_the_contents_decides_the_class() {
        for (before, commands, class) in [
            ("", "set k v nx px 100", Class::Lock),
            ("", "setnx k v; expire k 9", Class::Lock),
            ("", "msetnx k v", Class::Lock),
            (
                "setnx k v",
                "pexpire k 9; getex k px 9; set k w xx px 9",
                Class::Lock,
            ),
            ("setnx k v", "get k; set k v px 9", Class::Lock),
            ("setnx k v", "get k; set k w px 9", Class::Lock),
            ("", "exists k; set k v px 9", Class::Lock),
            ("", "hget k mode; hset k mode write", Class::Lock),
            ("", "rpop jobs; set k v px 9", Class::Lock),
            ("", "exists other; set k v px 9", Class::Ordinary),
            ("set k 9", "get k; setex k 9 8", Class::Protected),
            ("setnx k 1", "getset k 2", Class::Lock),
            ("incr k", "set k 0 get", Class::Protected),
            ("setnx k v", "set k w", Class::Ordinary),
            ("incr k", "mset k w", Class::Ordinary),
            ("incr k", "setex k 9 w", Class::Ordinary),
            (
                "set k v",
                "expire k 9; getset k w; set k x keepttl",
                Class::Ordinary,
            ),
            ("set k v", "set k w ifeq v", Class::Protected),
            ("set k 1", "incr k", Class::Protected),
            ("set k v", "append k w", Class::Protected),
            ("", "setbit k 9 1", Class::Protected),
            (
                "",
                "hincrby k me 1; pexpire k 9; hincrby k me 1",
                Class::Lock,
            ),
        ] {
            assert_eq!(retention(before, commands, true).class, class, "{commands}");
        }
        assert_ne!(retention("", "hincrby k me 1", false).class, Class::Lock);
    }

    #[test]
    fn only_commands_without_denyoom_and_scripts_that_begin_with_one_use_the_reserve() {
        let stream = "xadd k 1 a b; xgroup create k g 0";
        for (commands, is_script, expected) in [
            ("xreadgroup group g c streams k >; xack k g 1", false, true),
            ("xgroup setid k g 1", false, true),
            ("xgroup createconsumer k g c", false, false),
            ("xdel k 1; xadd k 2 a b", false, false),
            ("xlen k; xdel k 1; xadd k 2 a b", true, true),
            ("xadd k 2 a b; xdel k 1", true, false),
        ] {
            let retention = retention(stream, commands, is_script);
            assert_eq!(retention.may_use_reserve, expected, "{commands}");
        }
    }

    #[test]
    fn consumers_can_read_a_stream_at_the_size_limit() {
        let mut entry = Entry::for_tests(None, None);
        let mut succeeds = |words: &[&str]| {
            let before = entry.changes();
            call_of(words).apply_to_one(&mut entry);
            entry.changes() > before
        };
        assert!(succeeds(&["xgroup", "create", "k", "g", "0", "mkstream"]));
        for job in ["j".repeat(10_000), "j".to_owned()] {
            while succeeds(&["xadd", "k", "*", "job", &job]) {}
        }
        assert!(succeeds(&[
            "xreadgroup",
            "group",
            "g",
            "c",
            "streams",
            "k",
            ">"
        ]));
    }

    #[test]
    fn each_exempt_command_is_a_write() {
        for name in ALLOW_OOM {
            let row = crate::commands::table::find(name.as_bytes());
            assert!(row.is_some_and(|it| it.is_write && it.allows_oom), "{name}");
        }
    }
}
