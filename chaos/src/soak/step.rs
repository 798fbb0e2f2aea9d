//! Commands with their expected replies, and the tally of the replies.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

/// The number of wrong replies that are described.
const EXAMPLES_MAX: usize = 10;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Command {
    Get,
    Set(String, Option<Duration>),
    Delete,
    /// A delete that is sent over gRPC. Unlike `DEL`, it stores a tombstone even if the key has no value.
    GrpcDelete,
    /// Deletes the key, and returns its value.
    GetDelete,
    /// Stores the value for a minute if the key has none. Returns whether it was stored, as a number.
    Lock(String),
    /// Deletes the key if it has this value. Returns whether it was deleted, as a number.
    Unlock(String),
    Increment,
    /// A command that only the Redis protocol has: its name, and its arguments after the key.
    Redis(&'static str, Vec<String>),
}

impl Command {
    pub(super) const fn is_delete(&self) -> bool {
        matches!(self, Self::Delete | Self::GrpcDelete)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Reply {
    Done,
    Miss,
    /// The key has a value of another type.
    WrongType,
    /// The key has a collection that the node cannot decode.
    Malformed,
    Number(i64),
    Text(String),
    List(Vec<Reply>),
}

/// Why a command has no reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Failure {
    pub(super) may_be_applied: bool,
    /// A short text without keys and numbers, by which failures are counted.
    pub(super) cause: String,
}

#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) key: String,
    pub(super) command: Command,
    pub(super) expected: Reply,
    /// The reply if the key's value was evicted.
    pub(super) if_evicted: Reply,
}

impl Step {
    /// A step whose reply does not depend on evictions.
    pub(super) fn new(key: String, command: Command, expected: Reply) -> Self {
        Self {
            key,
            command,
            if_evicted: expected.clone(),
            expected,
        }
    }

    /// A read of a key that has this value, or none.
    pub(super) fn get(key: String, value: Option<String>) -> Self {
        Self::new(key, Command::Get, value.map_or(Reply::Miss, Reply::Text)).or(Reply::Miss)
    }

    pub(super) fn set(key: String, value: String) -> Self {
        Self::new(key, Command::Set(value, None), Reply::Done)
    }

    pub(super) fn delete(key: String) -> Self {
        Self::new(key, Command::Delete, Reply::Done)
    }

    /// Whether the workloads use the key for a collection. No key ever changes its type.
    fn is_on_collection(&self) -> bool {
        matches!(self.key.split_once(':'), Some(("collection" | "large", _)))
    }

    pub(super) fn or(self, if_evicted: Reply) -> Self {
        Self { if_evicted, ..self }
    }
}

#[derive(Default)]
pub(super) struct Tally {
    /// Whether the nodes may evict values.
    pub(super) may_evict: bool,
    /// Commands with a reply.
    pub(super) operations: u64,
    pub(super) deletes: u64,
    /// Replies that show an eviction.
    pub(super) evicted: u64,
    /// WRONGTYPE replies to a GET of a collection that still exists after a write with an unknown outcome, such as its DEL.
    pub(super) surviving_collections: u64,
    pub(super) wrong: u64,
    /// Descriptions of the first wrong replies.
    pub(super) examples: Vec<String>,
    /// Keys whose value is unknown, such as after a write with an unknown outcome. Only their type is judged.
    pub(super) unknown_keys: HashSet<String>,
    /// Failed commands by cause.
    pub(super) failures: BTreeMap<String, u64>,
}

impl Tally {
    /// Judges the result of a step at a node. Returns whether the step must be repeated.
    pub(super) fn note(&mut self, step: &Step, node: &str, result: Result<Reply, Failure>) -> bool {
        let reply = match result {
            Ok(reply) => reply,
            Err(failure) => {
                *self.failures.entry(failure.cause).or_default() += 1;
                let is_unknown = failure.may_be_applied && step.command != Command::Get;
                if is_unknown {
                    self.unknown_keys.insert(step.key.clone());
                }
                return !is_unknown;
            }
        };
        self.operations += 1;
        self.deletes += u64::from(step.command.is_delete());
        let is_possible = match reply {
            Reply::Malformed => false,
            Reply::WrongType => step.command == Command::Get && step.is_on_collection(),
            _ => true,
        };
        if reply == step.expected || (is_possible && self.unknown_keys.contains(&step.key)) {
            self.surviving_collections += u64::from(reply == Reply::WrongType);
            return false;
        }
        if self.may_evict && reply == step.if_evicted {
            self.evicted += 1;
            if step.command == Command::Increment {
                self.unknown_keys.insert(step.key.clone());
            }
            return false;
        }
        self.wrong += 1;
        if self.examples.len() < EXAMPLES_MAX {
            let (command, key, expected) = (&step.command, &step.key, &step.expected);
            let example = format!("{command:?} of {key} at {node}: {reply:?}, not {expected:?}");
            eprintln!("  {example}");
            self.examples.push(example);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(value: &str) -> Result<Reply, Failure> {
        Ok(Reply::Text(value.to_owned()))
    }

    fn failure(may_be_applied: bool) -> Result<Reply, Failure> {
        Err(Failure {
            may_be_applied,
            cause: "timeout".to_owned(),
        })
    }

    #[test]
    fn an_eviction_excuses_a_miss_but_no_outdated_or_deleted_value() {
        for (may_evict, stored, reply, wrong) in [
            (false, Some("new"), text("new"), 0),
            (false, Some("new"), Ok(Reply::Miss), 1),
            (true, Some("new"), Ok(Reply::Miss), 0),
            (true, Some("new"), text("old"), 1),
            (true, None, text("old"), 1),
        ] {
            let mut tally = Tally {
                may_evict,
                ..Tally::default()
            };
            let step = Step::get("key".to_owned(), stored.map(str::to_owned));
            assert!(!tally.note(&step, "n1", reply));
            assert_eq!(tally.wrong, wrong, "{may_evict} {stored:?}");
        }
    }

    #[test]
    fn only_a_write_with_an_unknown_outcome_ends_the_checks_of_its_key() {
        let read = Step::get("key".to_owned(), None);
        let delete = Step::delete("key".to_owned());
        let mut tally = Tally::default();
        assert!(tally.note(&read, "n1", failure(true)));
        assert!(tally.note(&delete, "n1", failure(false)));
        tally.note(&read, "n1", text("old"));
        assert_eq!(tally.wrong, 1);
        assert!(!tally.note(&delete, "n1", failure(true)));
        tally.note(&read, "n1", text("old"));
        assert_eq!(tally.wrong, 1);
    }
}
