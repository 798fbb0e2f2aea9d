//! The invariant: if any quorum settles the key now, the history is linearizable.
//!
//! A plain write and its requests count as one operation. An operation with an unknown outcome
//! takes effect before the later operations of its origin, or never.

use std::collections::HashSet;

use crate::hash::hash;
use crate::owner::{OWNERS, peers};
use crate::record::{List, Reply, Value};
use crate::scenario::{Command, Kind, MAX_OPERATIONS};
use crate::world::World;

#[derive(Clone, Copy, Hash)]
enum Outcome {
    NotApplied,
    Unknown,
    Returned(Value),
}

#[derive(Hash)]
struct History {
    outcomes: [Outcome; MAX_OPERATIONS],
    /// For each operation, one bit for each operation that must precede it.
    after: [u8; MAX_OPERATIONS],
    final_value: Value,
}

/// Checks the worlds of one scenario.
#[derive(Default)]
pub(crate) struct Judge {
    /// The hashes of the histories that have passed.
    passed: HashSet<u64>,
}

impl Judge {
    pub(crate) fn check(&mut self, world: &World) -> Result<(), String> {
        let commands = &world.scenario.commands;
        for [first, second] in (0..OWNERS).map(peers) {
            let settled = world.owners[first]
                .stored
                .merge(&world.owners[second].stored, world.bug);
            let history = History {
                outcomes: std::array::from_fn(|op| outcome(world, op, &settled.list)),
                after: std::array::from_fn(|op| world.ops[op].after),
                final_value: settled.record.value,
            };
            let key = hash(&history);
            if self.passed.contains(&key) {
                continue;
            }
            if !history.is_linearizable(commands, 0, Value::default()) {
                let history = history.describe(commands.len());
                return Err(format!(
                    "if owners {first} and {second} settle the key: {history}"
                ));
            }
            self.passed.insert(key);
        }
        Ok(())
    }
}

/// The result of an operation. For an open update, this is what a further attempt would find in `list`.
fn outcome(world: &World, op: usize, list: &List) -> Outcome {
    let operation = &world.ops[op];
    if !operation.is_started {
        return Outcome::NotApplied;
    }
    if let Some(result) = operation.result {
        return Outcome::Returned(result);
    }
    let command = &world.scenario.commands[op];
    if command.kind != Kind::Update || world.is_abandoned(op) {
        return Outcome::Unknown;
    }
    match operation
        .request
        .and_then(|it| list.lookup(command.origin, it.id, world.bug))
    {
        None => Outcome::NotApplied,
        Some(Reply::Applied(result)) => Outcome::Returned(result),
        Some(_) => Outcome::Unknown,
    }
}

impl History {
    /// Whether the remaining operations can follow those in the bit set `placed`, which have produced `value`.
    fn is_linearizable(&self, commands: &[Command], placed: u8, value: Value) -> bool {
        let is_placed = |op: usize| placed & (1 << op) != 0;
        let mut remaining = (0..commands.len()).filter(|op| !is_placed(*op));
        let has_returned = |op: usize| matches!(self.outcomes[op], Outcome::Returned(_));
        if value == self.final_value && !remaining.clone().any(has_returned) {
            return true;
        }
        remaining.any(|op| {
            let mut later = std::iter::successors(commands[op].next, |it| commands[*it].next);
            if self.after[op] & !placed != 0 || later.any(is_placed) {
                return false;
            }
            let next = match (commands[op].kind, self.outcomes[op]) {
                (_, Outcome::NotApplied) => return false,
                (Kind::Get | Kind::Update, Outcome::Returned(it)) if it != value => return false,
                (Kind::Get | Kind::Fence, _) => value,
                (Kind::Set, _) => Value::set_by(op),
                (Kind::Update, _) => value.append(op),
            };
            self.is_linearizable(commands, placed | (1 << op), next)
        })
    }

    fn describe(&self, operations: usize) -> String {
        let mut text = format!("the value is {:?}", self.final_value.writers());
        for (op, outcome) in self.outcomes[..operations].iter().enumerate() {
            text += &match outcome {
                Outcome::NotApplied => format!(", {op} is not applied"),
                Outcome::Unknown => format!(", {op} is open"),
                Outcome::Returned(value) => format!(", {op} returns {:?}", value.writers()),
            };
        }
        text
    }
}
