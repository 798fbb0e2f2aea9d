//! Starts the process of a node, identifies it in later commands, and sends it signals.
//!
//! The process id is saved with the start time of the process, because the system can reuse the id. Zombie processes
//! count as gone.

use std::{
    fmt, fs, io, os::unix::process::CommandExt as _, path::Path, process::Command, str::FromStr,
};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use shard_cache_launcher::process as launcher;

/// A process id and the start time of the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProcessId {
    pid: Pid,
    /// Start time of the process, in clock ticks of the kernel since the machine started. `None` without /proc.
    started: Option<u64>,
}

/// State of a process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ProcessState {
    /// Runs, or waits for I/O.
    Running,
    /// Stopped by a signal.
    Paused,
    /// Has ended. Its id may belong to another process.
    Gone,
}

impl ProcessState {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Gone => "gone",
        }
    }
}

impl ProcessId {
    /// The process that has this id now.
    pub fn of(pid: Pid) -> Self {
        let started = Stat::of(pid).map(|stat| stat.started);
        Self { pid, started }
    }

    /// The process id without the start time.
    pub(super) fn number(self) -> i32 {
        self.pid.as_raw_nonzero().get()
    }

    /// Current state of the process.
    pub(super) fn state(self) -> ProcessState {
        match (Stat::of(self.pid), self.started) {
            (Some(stat), Some(started)) if stat.started != started => ProcessState::Gone,
            (Some(stat), _) => stat.state(),
            // Without /proc, the only possible check is whether a process with this id exists.
            (None, None) if test_kill_process(self.pid).is_ok() => ProcessState::Running,
            (None, _) => ProcessState::Gone,
        }
    }

    /// Sends a signal. Does nothing if the process is gone.
    pub(super) fn signal(self, signal: Signal) -> io::Result<()> {
        if self.state() == ProcessState::Gone {
            return Ok(());
        }
        match kill_process(self.pid, signal) {
            Err(rustix::io::Errno::SRCH) => Ok(()),
            result => Ok(result?),
        }
    }
}

impl fmt::Display for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.number())?;
        self.started
            .map_or(Ok(()), |started| write!(f, " {started}"))
    }
}

impl FromStr for ProcessId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected a process id and its start time";
        let mut words = text.split_whitespace();
        let pid = words.next().and_then(|word| word.parse().ok());
        // Rejects 1, which is the init process, and lower ids, with which `kill` signals whole groups of processes.
        let pid = pid.filter(|pid: &i32| *pid > 1).and_then(Pid::from_raw);
        let pid = pid.ok_or(EXPECTED)?;
        let started = words.next().map(str::parse).transpose();
        let started = started.map_err(|_| EXPECTED)?;
        Ok(Self { pid, started })
    }
}

/// Fields of /proc/PID/stat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Stat {
    letter: char,
    started: u64,
}

impl Stat {
    fn of(pid: Pid) -> Option<Self> {
        let number = pid.as_raw_nonzero();
        Self::parse(&fs::read_to_string(format!("/proc/{number}/stat")).ok()?)
    }

    /// Parses the content of the file. Skips the program name, which is in parentheses and can itself contain
    /// parentheses and spaces.
    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.rsplit_once(')')?.1.split_whitespace();
        let letter = fields.next()?.chars().next()?;
        // The state is field 3, the start time field 22.
        let started = fields.nth(18)?.parse().ok()?;
        Some(Self { letter, started })
    }

    const fn state(self) -> ProcessState {
        match self.letter {
            'Z' | 'X' | 'x' => ProcessState::Gone,
            'T' | 't' => ProcessState::Paused,
            _ => ProcessState::Running,
        }
    }
}

/// Starts this program as a new process, and appends its output to `log`. The process outlives the current command, and
/// does not receive signals from the terminal, such as Ctrl-C.
pub(super) fn spawn(arguments: &[String], log: &Path) -> io::Result<ProcessId> {
    let mut command = Command::new(std::env::current_exe()?);
    let child = launcher::spawn(command.args(arguments).process_group(0), log)?;
    let pid = Pid::from_child(&child);
    // The handle is not needed: the process outlives this command, and later commands read its state from /proc.
    drop(child);
    Ok(ProcessId::of(pid))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own() -> ProcessId {
        ProcessId::of(rustix::process::getpid())
    }

    #[test]
    fn program_names_with_brackets_are_skipped() {
        let fields = "S 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 4711 20";
        let stat = Stat::parse(&format!("12 (a) b (c) {fields}"));
        assert_eq!(
            stat,
            Some(Stat {
                letter: 'S',
                started: 4711
            })
        );
        assert_eq!(Stat::parse("12 (short) S 1"), None);
    }

    #[test]
    fn a_saved_process_is_identified() {
        let own = own();
        let read: ProcessId = own.to_string().parse().unwrap();
        assert_eq!((read, read.state()), (own, ProcessState::Running));
    }

    #[test]
    fn invalid_process_ids_are_rejected() {
        for text in ["", "x", "0", "1", "-5", "12 x"] {
            assert!(text.parse::<ProcessId>().is_err(), "{text}");
        }
    }
}
