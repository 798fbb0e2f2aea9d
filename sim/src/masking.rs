//! Follows the commands of a run, and records a violation for each one that failed or was late at a healthy node.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::Serialize;

use crate::{
    fault::Fault,
    history::{Event, History, Invariant, Mark},
    world::{Nanos, World, nanos},
};

/// Longest time for which a command may wait for its reply.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a client waits for a reply. It exceeds [`WAIT_MAX`], so that reports show how late a reply was.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// The violations with the same kind of fault, command and error.
#[derive(Clone, Debug, Serialize)]
pub struct Cause {
    pub count: u64,
    /// Description of the first violation.
    pub first: String,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "G13, {:>4} like: {}", self.count, self.first)
    }
}

/// Identifies a command in flight.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CommandId(u64);

struct Command {
    node: u16,
    /// Starts with the name of the command.
    text: String,
    began: Nanos,
    due: Nanos,
}

/// The time in which the node of a fault is faulty.
struct Period {
    fault: Fault,
    began: Nanos,
    ended: Option<Nanos>,
}

pub(crate) struct Judge {
    world: World,
    periods: Vec<Period>,
    open: BTreeMap<CommandId, Command>,
    begun: u64,
    /// Number of commands that ended at healthy nodes during a fault.
    pub(crate) during_faults: u64,
    marks: Vec<Mark>,
    causes: BTreeMap<String, Cause>,
}

fn time(at: Nanos) -> String {
    format!("{:.6} s", Duration::from_nanos(at).as_secs_f64())
}

impl Judge {
    pub(crate) const fn new(world: World) -> Self {
        Self {
            world,
            periods: Vec::new(),
            open: BTreeMap::new(),
            begun: 0,
            during_faults: 0,
            marks: Vec::new(),
            causes: BTreeMap::new(),
        }
    }

    pub(crate) fn begin_fault(&mut self, fault: &Fault) {
        self.periods.push(Period {
            fault: fault.clone(),
            began: self.world.now(),
            ended: None,
        });
    }

    pub(crate) fn end_fault(&mut self) {
        if let Some(period) = self.periods.last_mut() {
            period.ended = Some(self.world.now());
        }
    }

    pub(crate) fn has_fault(&self) -> bool {
        self.periods.last().is_some_and(|it| it.ended.is_none())
    }

    /// Number of commands that await their replies and are not overdue.
    pub(crate) fn in_flight(&self) -> usize {
        let now = self.world.now();
        self.open.values().filter(|it| it.due > now).count()
    }

    /// Whether a node had no fault between two times.
    pub(crate) fn is_healthy(&self, node: u16, from: Nanos, to: Nanos) -> bool {
        let mut own = self
            .periods
            .iter()
            .filter(|it| it.fault.nodes.contains(&node));
        !own.any(|it| it.began <= to && it.ended.is_none_or(|ended| ended >= from))
    }

    /// Notes that a client sends a command. `blocks` is how long the command itself asks to wait.
    pub(crate) fn begin(&mut self, node: u16, text: String, blocks: Duration) -> CommandId {
        self.begun += 1;
        let (id, began) = (CommandId(self.begun), self.world.now());
        let due = began + nanos(blocks + WAIT_MAX);
        self.open.insert(
            id,
            Command {
                node,
                text,
                began,
                due,
            },
        );
        id
    }

    pub(crate) fn end(&mut self, id: CommandId, error: Option<&str>) {
        if let Some(command) = self.open.remove(&id) {
            self.judge(&command, self.world.now(), error);
        }
    }

    /// Adds all violations to the history, including the commands without a reply. Returns them by cause.
    pub(crate) fn finish(&mut self, history: &mut History) -> BTreeMap<String, Cause> {
        for command in std::mem::take(&mut self.open).into_values() {
            if command.due < self.world.now() {
                self.judge(&command, command.due, Some("no reply"));
            }
        }
        history.marks.append(&mut self.marks);
        std::mem::take(&mut self.causes)
    }

    fn judge(&mut self, command: &Command, ended: Nanos, error: Option<&str>) {
        let Command {
            node,
            text,
            began,
            due,
        } = command;
        if !self.is_healthy(*node, *began, ended.min(*due)) {
            return;
        }
        self.during_faults += u64::from(self.has_fault());
        let Some(error) = error.or((ended > *due).then_some("the reply was late")) else {
            return;
        };
        let period = self.periods.iter().rfind(|it| it.began <= ended);
        let (kind, fault) = match period {
            None => (None, "before the first fault".to_owned()),
            Some(period) => match period.ended.filter(|at| at < began) {
                Some(at) => (None, format!("no fault since {}, after {period}", time(at))),
                None => (Some(period.fault.kind), format!("during {period}")),
            },
        };
        let what = format!(
            "{text} at node-{node}, {} to {}: {error}; {fault}",
            time(*began),
            time(ended)
        );
        let cause = format!(
            "{}: {}: {}",
            kind.map_or("no fault".to_owned(), |it| it.to_string()),
            text.split(' ').next().unwrap_or_default(),
            error.replace(|it: char| it.is_ascii_digit(), "")
        );
        let first = || Cause {
            count: 0,
            first: what.clone(),
        };
        self.causes.entry(cause).or_insert_with(first).count += 1;
        let event = Event::Broken {
            invariant: Invariant::FaultMasked,
            written_ns: None,
            what,
        };
        self.marks.push(Mark {
            at_ns: ended,
            event,
        });
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Fault {
            kind, nodes, lasts, ..
        } = &self.fault;
        write!(f, "{kind} {nodes:?} at {} for {lasts}", time(self.began))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::FaultKind;

    #[test]
    fn errors_and_late_or_missing_replies_count_only_at_healthy_nodes() {
        let world = World::new(0);
        let mut judge = Judge::new(world.clone());
        let commands = [0, 1].map(|node| {
            [
                ("GET", 0),
                ("SET", 0),
                ("INCR", 0),
                ("BLPOP", 2),
                ("EXEC", 0),
            ]
            .map(|(name, blocks)| judge.begin(node, name.to_owned(), Duration::from_secs(blocks)))
        });
        judge.begin_fault(&Fault::new(
            Duration::ZERO,
            FaultKind::Kill,
            vec![1],
            WAIT_MAX,
        ));
        for [get, set, ..] in commands {
            judge.end(get, None);
            judge.end(set, Some("refused"));
        }
        world.run_until(nanos(WAIT_MAX * 2));
        for [_, _, incr, blpop, _] in commands {
            judge.end(incr, None);
            judge.end(blpop, None);
        }
        let mut history = History::default();
        let causes = Vec::from_iter(judge.finish(&mut history).into_keys());
        assert_eq!(
            causes,
            [
                "kill: EXEC: no reply",
                "kill: INCR: the reply was late",
                "kill: SET: refused"
            ]
        );
        assert_eq!(history.marks.len(), 3);
    }
}
