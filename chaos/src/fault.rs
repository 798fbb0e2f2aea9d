//! Runs a fault. A fault is a shell command that disturbs the cluster and then reverts the disturbance. The command
//! prints a line that starts with `chaos: on` to standard output when the fault takes effect, and one with `chaos: off`
//! when the fault ends. Without these lines, the fault lasts from the start to the end of the command.

use std::{
    process::{ExitStatus, Stdio},
    str::FromStr,
    time::Duration,
};

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{ChildStdout, Command},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::{history::FaultState, recorder::Recorder};

/// Exit code of a fault's command if a tool or a privilege is missing.
const SKIPPED: i32 = 77;
/// How long a terminated command may take to revert its fault.
const UNDO_TIME: Duration = Duration::from_secs(30);

/// A fault, as `NAME: COMMAND`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Fault {
    /// Name of the fault in reports.
    pub(crate) name: String,
    pub(crate) command: String,
    /// Whether the run is inconclusive if the command exits with `SKIPPED`. If false, the run continues without this
    /// fault.
    pub(crate) required: bool,
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, command) = text.split_once(':').ok_or("expected NAME: COMMAND")?;
        let (name, command) = (name.trim(), command.trim());
        if name.is_empty() || command.is_empty() {
            return Err("expected NAME: COMMAND".to_owned());
        }
        Ok(Self {
            name: name.to_owned(),
            command: command.to_owned(),
            required: true,
        })
    }
}

impl Fault {
    /// Runs the command to its end and records the states of the fault. If the run is cancelled or the command exceeds
    /// `longest`, sends SIGTERM to the command's process group, so that all its processes can revert their changes.
    ///
    /// # Errors
    /// The shell cannot be started.
    pub(crate) async fn run(
        &self,
        recorder: &Recorder,
        longest: Duration,
        cancelled: &CancellationToken,
    ) -> anyhow::Result<FaultState> {
        recorder.mark(&self.name, FaultState::Begun);
        let mut child = Command::new("sh")
            .args(["-c", &self.command])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .context("cannot start sh")?;
        let Some(stdout) = child.stdout.take() else {
            bail!("the command has no standard output");
        };
        let group = child.id();
        let begun_us = recorder.now_us();
        // Reads until the output is closed, because child processes may still be reverting the fault after the shell
        // has exited.
        let work = async {
            let marks = self.follow(stdout, recorder).await;
            (marks, child.wait().await)
        };
        tokio::pin!(work);
        let in_time = timeout(longest, &mut work);
        let Some(Ok((marks, status))) = cancelled.run_until_cancelled(in_time).await else {
            end(group, work).await;
            recorder.mark(&self.name, FaultState::Failed);
            return Ok(FaultState::Failed);
        };
        let status = status.context("cannot wait for the command")?;
        let state = self.state(status);
        // Without a line `chaos: on`, the fault began when the command started. Without `chaos: off`, it ended when the
        // command exited. The states `Failed` and `Skipped` are always recorded.
        if state == FaultState::Off && !marks.on {
            recorder.mark_at(&self.name, FaultState::On, begun_us);
        }
        if state != FaultState::Off || !marks.off {
            recorder.mark(&self.name, state);
        }
        Ok(state)
    }

    fn state(&self, status: ExitStatus) -> FaultState {
        match status.code() {
            Some(0) => FaultState::Off,
            Some(SKIPPED) if !self.required => FaultState::Skipped,
            Some(_) | None => FaultState::Failed,
        }
    }

    async fn follow(&self, stdout: ChildStdout, recorder: &Recorder) -> Marks {
        let mut marks = Marks::default();
        let mut lines = BufReader::new(stdout).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            eprintln!("  {line}");
            if line.starts_with("chaos: on") && !marks.on {
                marks.on = true;
                recorder.mark(&self.name, FaultState::On);
            } else if line.starts_with("chaos: off") && !marks.off {
                marks.off = true;
                recorder.mark(&self.name, FaultState::Off);
            }
        }
        marks
    }
}

#[derive(Default)]
struct Marks {
    on: bool,
    off: bool,
}

/// Terminates a process group with SIGTERM, so that the shell's traps can revert the fault. Sends SIGKILL after
/// `UNDO_TIME`.
async fn end<T>(group: Option<u32>, mut work: impl Future<Output = T> + Unpin) {
    let group = group.and_then(|id| i32::try_from(id).ok());
    let Some(group) = group.and_then(Pid::from_raw) else {
        return;
    };
    for signal in [Signal::TERM, Signal::KILL] {
        if let Err(error) = kill_process_group(group, signal) {
            eprintln!("cannot end the fault's command: {error}");
        }
        if timeout(UNDO_TIME, &mut work).await.is_ok() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::header;

    fn states(recorder: &Recorder) -> Vec<FaultState> {
        let marks = recorder.finish().unwrap().marks.into_iter();
        marks.map(|mark| mark.state).collect()
    }

    async fn marks_of(command: &str, required: bool) -> (FaultState, Vec<FaultState>) {
        let fault = Fault {
            name: "f".to_owned(),
            command: command.to_owned(),
            required,
        };
        let recorder = Recorder::begin(header("r", Vec::new()), None).unwrap();
        let never = CancellationToken::new();
        let ran = fault.run(&recorder, Duration::from_secs(20), &never).await;
        (ran.unwrap(), states(&recorder))
    }

    use FaultState::{Begun, Failed, Off, On, Skipped};

    #[tokio::test]
    async fn the_output_and_the_exit_code_determine_the_states() {
        for (command, required, state, marks) in [
            (
                "echo chaos: on; echo chaos: off",
                true,
                Off,
                vec![Begun, On, Off],
            ),
            // Without `chaos: on` and `chaos: off`, the fault lasts as long as its command.
            ("true", true, Off, vec![Begun, On, Off]),
            ("exit 77", false, Skipped, vec![Begun, Skipped]),
            // A required fault is never skipped.
            ("exit 77", true, Failed, vec![Begun, Failed]),
            ("exit 1", false, Failed, vec![Begun, Failed]),
        ] {
            assert_eq!(
                marks_of(command, required).await,
                (state, marks),
                "{command}"
            );
        }
    }

    /// The shell exits immediately. Its child needs longer to revert the fault, and writes to the same output.
    #[tokio::test]
    async fn a_cancelled_fault_is_reverted_first() {
        let trapped =
            "trap 'sleep 0.2; echo chaos: off; exit' TERM; sleep 60 & echo chaos: on; wait";
        let fault: Fault = format!("f: bash -c \"{}\"; true", trapped.replace('$', "\\$"))
            .parse()
            .unwrap();
        let recorder = Recorder::begin(header("r", Vec::new()), None).unwrap();
        let cancelled = CancellationToken::new();
        let run = fault.run(&recorder, Duration::from_secs(20), &cancelled);
        let cancel = async {
            // Waits until the history has three lines: the header, and the states `Begun` and `On`.
            while recorder.lines() < 3 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            cancelled.cancel();
        };
        let (state, ()) = tokio::join!(run, cancel);
        assert_eq!(
            (state.unwrap(), states(&recorder)),
            (Failed, vec![Begun, On, Off, Failed])
        );
    }

    #[test]
    fn a_fault_has_a_name_and_a_command() {
        let fault: Fault = "kill: chaos/kill.sh 2 --for 15".parse().unwrap();
        assert_eq!(
            (&*fault.name, &*fault.command),
            ("kill", "chaos/kill.sh 2 --for 15")
        );
        assert!("kill".parse::<Fault>().is_err());
        assert!(": x".parse::<Fault>().is_err());
    }
}
