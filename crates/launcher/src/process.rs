//! A child process with a log file.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::{Addresses, until};

/// Number of bytes of the log to show if the process has ended unexpectedly.
const LOG_END_BYTES: u64 = 6_000;

/// Starts a command, and appends its output to the log.
///
/// # Errors
/// If the command cannot be started, or the log cannot be written.
pub fn spawn(command: &mut Command, log: &Path) -> io::Result<Child> {
    let log = File::options().create(true).append(true).open(log)?;
    command
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
}

/// Returns up to `bytes` bytes from the end of a log. Empty if there is no log.
#[must_use]
pub fn log_end(log: &Path, bytes: u64) -> String {
    let read = || -> io::Result<Vec<u8>> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(bytes)))?;
        let mut end = Vec::new();
        file.take(bytes).read_to_end(&mut end)?;
        Ok(end)
    };
    String::from_utf8_lossy(&read().unwrap_or_default()).into_owned()
}

/// A process that is killed on drop.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    /// Length of the log before this process started, in bytes. The process's own output begins at this offset.
    earlier: usize,
}

impl Process {
    /// Starts a command. `name` is for error messages.
    ///
    /// # Errors
    /// As [`spawn`].
    pub fn start(name: &str, mut command: Command, log: &Path) -> anyhow::Result<Self> {
        let earlier = fs::read(log).map_or(0, |log| log.len());
        let child = spawn(&mut command, log).with_context(|| format!("cannot start {name}"))?;
        Ok(Self {
            name: name.to_owned(),
            child,
            log: log.to_owned(),
            earlier,
        })
    }

    /// Waits for the addresses that a node prints with `--print-addresses`.
    ///
    /// # Errors
    /// If the process has ended, or prints no addresses in time. The error includes the end of the log.
    pub async fn addresses(&mut self, timeout: Duration) -> anyhow::Result<Addresses> {
        let what = format!("addresses of {}", self.name);
        until(&what, timeout, async || {
            let log = fs::read(&self.log).unwrap_or_default();
            let output = log.get(self.earlier..).unwrap_or_default();
            let mut lines = output.split(|byte| *byte == b'\n');
            if let Some(addresses) = lines.find_map(|line| serde_json::from_slice(line).ok()) {
                return Ok(Ok(addresses));
            }
            // Keep waiting only while the process runs.
            match self.still_runs() {
                Ok(()) => Err(log_end(&self.log, LOG_END_BYTES)),
                Err(ended) => Ok(Err(ended)),
            }
        })
        .await?
    }

    /// Checks that the process runs.
    ///
    /// # Errors
    /// If the process has ended. The error includes the end of the log.
    pub fn still_runs(&mut self) -> anyhow::Result<()> {
        if let Some(status) = self.child.try_wait()? {
            let end = log_end(&self.log, LOG_END_BYTES);
            bail!(
                "{} has ended ({status}); the end of its log:\n{end}",
                self.name
            );
        }
        Ok(())
    }

    /// Waits until the process has ended.
    ///
    /// # Errors
    /// If the process still runs after `timeout`.
    pub async fn ended(&mut self, timeout: Duration) -> anyhow::Result<ExitStatus> {
        let what = format!("the end of {}", self.name);
        until(&what, timeout, async || {
            let status = self.child.try_wait().map_err(|error| error.to_string())?;
            status.ok_or_else(|| "it still runs".to_owned())
        })
        .await
    }

    /// Kills the process (SIGKILL), and waits for its end.
    pub fn kill(&mut self) {
        // The process may have ended already.
        drop(self.child.kill());
        drop(self.child.wait());
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// If the process has ended.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).with_context(|| format!("cannot signal {}", self.name))
    }

    /// The process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Reads a memory value from `/proc/<pid>/status`, such as `VmRSS`, in bytes.
    ///
    /// # Errors
    /// If the system does not provide the value.
    pub fn memory(&self, name: &str) -> anyhow::Result<u64> {
        let path = format!("/proc/{}/status", self.id());
        let status = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        let mut lines = status.lines();
        let kib = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let kib = kib.and_then(|kib| kib.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        Ok(kib.with_context(|| format!("{path} has no {name}"))? * 1024)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONGEST: Duration = Duration::from_secs(60);

    /// Runs shell scripts with a log that is removed on drop.
    struct Shell(PathBuf);

    impl Shell {
        fn new(name: &str) -> Self {
            let file = format!("shard-cache-launcher-{name}-{}.log", std::process::id());
            Self(std::env::temp_dir().join(file))
        }

        fn run(&self, script: &str) -> Process {
            let mut command = crate::command("sh");
            command.args(["-c", script]);
            Process::start("it", command, &self.0).unwrap()
        }
    }

    impl Drop for Shell {
        fn drop(&mut self) {
            drop(fs::remove_file(&self.0));
        }
    }

    #[tokio::test]
    async fn addresses_of_a_restarted_process_are_found_among_other_lines() {
        let shell = Shell::new("lives");
        for port in [1, 2] {
            let at = format!("127.0.0.1:{port}");
            let script = format!(
                r#"echo hello; echo '{{"grpc":"{at}","http":"{at}","peer":"{at}"}}'; exec sleep 60"#
            );
            let mut process = shell.run(&script);
            let addresses = process.addresses(LONGEST).await.unwrap();
            assert_eq!(addresses.ports().gossip, port);
            assert!(process.memory("VmRSS").unwrap() > 0);
            process.signal(Signal::TERM).unwrap();
            assert!(!process.ended(LONGEST).await.unwrap().success());
        }
    }

    #[tokio::test]
    async fn the_error_for_an_ended_process_has_the_end_of_its_log() {
        let shell = Shell::new("ended");
        let mut process = shell.run("echo nothing works >&2; exit 3");
        let error = process.addresses(LONGEST).await.unwrap_err().to_string();
        assert!(error.contains("nothing works"), "{error}");
    }
}
