//! The operations and faults that a search combines. `sim/model/README.md` describes the notation.

use crate::owner::OWNERS;

pub(crate) const MAX_OPERATIONS: usize = 6;
pub(crate) const MAX_ATTEMPTS: usize = 8;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    Get,
    Set,
    /// Appends its number to the value, and returns the previous value.
    Update,
    /// An empty request.
    Fence,
}

/// One operation of a client.
pub(crate) struct Command {
    pub(crate) kind: Kind,
    /// The owner that proposes this Set. Without one, the origin first reads the versions.
    pub(crate) proposer: Option<usize>,
    /// How often executors may run the two rounds for this operation.
    pub(crate) attempts: usize,
    /// The number of the origin's first operation.
    pub(crate) origin: usize,
    /// The origin's previous operation.
    pub(crate) previous: Option<usize>,
    /// The origin's next operation.
    pub(crate) next: Option<usize>,
}

/// How often each fault may happen.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct FaultBudget {
    pub(crate) replace: u8,
    pub(crate) forget_list: u8,
    pub(crate) forget_notes: u8,
}

#[derive(Default)]
pub(crate) struct Scenario {
    pub(crate) commands: Vec<Command>,
    /// The operation of each attempt.
    pub(crate) attempts: Vec<usize>,
    pub(crate) faults: FaultBudget,
    pub(crate) repair: bool,
    pub(crate) restamp: bool,
    pub(crate) trim: bool,
    /// Whether an id is a version of its own. Otherwise it is the request's first ballot, which needs fewer states.
    pub(crate) ids: bool,
}

impl Scenario {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut scenario = Self::default();
        for word in text.split_whitespace() {
            scenario
                .add(word)
                .ok_or_else(|| format!("invalid word `{word}`"))?;
        }
        if !(1..=MAX_OPERATIONS).contains(&scenario.commands.len()) {
            return Err(format!("a scenario has 1 to {MAX_OPERATIONS} operations"));
        }
        if scenario.attempts.len() > MAX_ATTEMPTS {
            return Err(format!("a scenario has at most {MAX_ATTEMPTS} attempts"));
        }
        Ok(scenario)
    }

    fn add(&mut self, word: &str) -> Option<()> {
        let faults = &mut self.faults;
        match word {
            "replace" => faults.replace = faults.replace.checked_add(1)?,
            "forget-list" => faults.forget_list = faults.forget_list.checked_add(1)?,
            "forget-notes" => faults.forget_notes = faults.forget_notes.checked_add(1)?,
            "repair" => self.repair = true,
            "restamp" => self.restamp = true,
            "trim" => self.trim = true,
            "ids" => self.ids = true,
            _ => self.add_command(word)?,
        }
        Some(())
    }

    fn add_command(&mut self, word: &str) -> Option<()> {
        let (word, previous) = split_number(word, '>')?;
        let (word, attempts) = split_number(word, '*')?;
        let (word, proposer) = split_number(word, '@')?;
        let (kind, attempts) = match (word, proposer) {
            ("get", None) if attempts.is_none() => (Kind::Get, 0),
            ("set", None | Some(0..OWNERS)) => (Kind::Set, attempts.unwrap_or(0)),
            ("update", None) => (Kind::Update, attempts.unwrap_or(1)),
            ("fence", None) => (Kind::Fence, attempts.unwrap_or(1)),
            _ => return None,
        };
        let op = self.commands.len();
        let mut origin = op;
        if let Some(previous) = previous {
            let previous = self
                .commands
                .get_mut(previous)
                .filter(|it| it.next.is_none())?;
            previous.next = Some(op);
            origin = previous.origin;
        }
        self.commands.push(Command {
            kind,
            proposer,
            attempts,
            origin,
            previous,
            next: None,
        });
        self.attempts.extend(std::iter::repeat_n(op, attempts));
        Some(())
    }
}

/// Splits off an optional suffix such as `*2`. Returns `None` if its number is invalid.
fn split_number(word: &str, separator: char) -> Option<(&str, Option<usize>)> {
    match word.split_once(separator) {
        Some((rest, number)) => Some((rest, Some(number.parse::<u8>().ok()?.into()))),
        None => Some((word, None)),
    }
}
