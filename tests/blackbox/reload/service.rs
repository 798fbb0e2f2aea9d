//! A node as a systemd service: log lines in the journal, reloads, the limit for open files, and environment variables
//! of a service or container.

use std::{
    fs::{self, File},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
};

use crate::harness::{
    Cluster, PATIENCE,
    command::run,
    group::end_with_tests,
    met,
    node::{binary, scratch_file},
    until,
};

/// Arguments that start a node on free ports, with few slots and one thread.
const FLAGS: [&str; 6] = [
    "serve",
    "--grpc-port=0",
    "--http-port=0",
    "--gossip-port=0",
    "--set=cluster.slots=64",
    "--set=server.threads=1",
];

/// A node whose standard error goes to a file. Its environment tells it that this file is the systemd journal.
struct Service {
    child: Child,
    journal: PathBuf,
}

impl Service {
    async fn start(mut command: Command, arguments: &[&str]) -> Self {
        let journal = scratch_file("journal.log");
        log_to_journal(&mut command, &journal);
        let child = command.args(FLAGS).args(arguments).spawn();
        let child = child.expect("the binary can be started");
        let service = Self { child, journal };
        until("the node has started", PATIENCE, async || {
            let journal = service.journal();
            met(journal.contains("started"), journal)
        })
        .await;
        service
    }

    fn journal(&self) -> String {
        fs::read_to_string(&self.journal).expect("the journal can be read")
    }

    fn pid(&self) -> String {
        self.child.id().to_string()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // The process may already have ended.
        drop(self.child.kill());
        drop(self.child.wait());
        drop(fs::remove_file(&self.journal));
    }
}

/// Sends the command's standard error to the file `journal`, and makes the node treat it as the systemd journal.
///
/// Any file works, because the node only compares the device and inode numbers of its standard error with those in
/// `JOURNAL_STREAM`.
fn log_to_journal(command: &mut Command, journal: &Path) {
    let file = File::create(journal).expect("the journal can be written");
    let about = file.metadata().expect("the journal is there");
    let stream = format!("{}:{}", about.dev(), about.ino());
    command
        .env("JOURNAL_STREAM", stream)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(file);
}

/// Runs a command with these environment variables, and waits until it exits.
fn with(variables: &[(&str, &str)], arguments: &[&str]) -> Output {
    let mut command = binary();
    command.envs(variables.iter().copied()).args(arguments);
    let output = command.stdin(Stdio::null()).output();
    output.expect("the binary can be started")
}

#[tokio::test]
async fn every_log_line_has_its_priority_in_the_journal() {
    for format in ["json", "pretty"] {
        let mut command = binary();
        command
            .env("OTEL_EXPORTER_OTLP_ENDPOINT", "ftp://nothing.invalid")
            .env("SHARD_CACHE_SEEDS", "nothing.invalid:1");
        let service = Service::start(command, &["--log-format", format]).await;
        let journal = service.journal();
        for (word, priority) in [
            ("ftp://", "<4>"),
            ("SHARD_CACHE_SEEDS", "<4>"),
            ("did you mean `SHARD_CACHE_SEED`", "<4>"),
            ("started", "<6>"),
        ] {
            let line = journal.lines().find(|line| line.contains(word));
            let line = line.unwrap_or_else(|| panic!("no {word}: {journal}"));
            assert!(line.starts_with(priority), "{word}: {line}");
        }
        let is_marked = |line: &str| line.starts_with('<') && line[2..].starts_with('>');
        assert!(journal.lines().all(is_marked), "{journal}");
    }
}

#[test]
fn a_failed_start_is_an_error_in_the_journal() {
    for arguments in [["serve", "--grpc-port=http"], ["serve", "--no-such-flag"]] {
        let journal = scratch_file("journal.log");
        let mut command = binary();
        log_to_journal(&mut command, &journal);
        let ended = command.args(arguments).status();
        assert!(!ended.expect("the binary can be started").success());
        let text = fs::read_to_string(&journal).expect("the journal can be read");
        let is_error = |line: &str| line.starts_with("<3>");
        assert!(!text.is_empty() && text.lines().all(is_error), "{text}");
        drop(fs::remove_file(journal));
    }
    // Simulates a `JOURNAL_STREAM` that was inherited from another process. The node's standard error is a pipe and not
    // the journal, so its lines have no priority prefix.
    let passed_on = with(&[("JOURNAL_STREAM", "1:1")], &["serve", "--grpc-port=http"]);
    assert!(passed_on.stderr.starts_with(b"error"), "{passed_on:?}");
}

#[tokio::test]
async fn a_reload_returns_after_the_new_configuration_applies_or_with_its_error() {
    let file = scratch_file("service.yaml");
    let name = file.display().to_string();
    let write = |text: &str| fs::write(&file, text).expect("the file can be written");
    write("server:\n  cache:\n    default_ttl: 5m\n");
    let service = Service::start(binary(), &["--config", &name]).await;
    let reload = async || run(&["reload", &service.pid()]).await;
    reload().await.exits(0).says(&["already"]);
    write("server:\n  cache:\n    default_ttl: 6m\n");
    let changed = ["server.cache.default_ttl: 5m -> 6m"];
    reload().await.exits(0).says(&changed);
    write("server:\n  cache:\n    capasity: 5\n");
    let refused = reload().await.exits(7);
    let place = format!("{name}:3:5: unknown key `capasity`");
    assert!(refused.stderr.contains(&place), "{refused:?}");
    // The rejected reload has changed nothing.
    write("server:\n  cache:\n    default_ttl: 6m\n");
    reload().await.exits(0).says(&["already"]);
    // The process id of a process that is not a node.
    let own = std::process::id().to_string();
    run(&["reload", &own]).await.exits(4);
    drop(fs::remove_file(file));
}

#[tokio::test]
async fn a_reload_uses_the_environment_of_the_service() {
    const TTL: &str = "SHARD_CACHE__SERVER__CACHE__DEFAULT_TTL";
    let mut command = binary();
    command.env("INVOCATION_ID", "a").env(TTL, "5m");
    let service = Service::start(command, &[]).await;
    let pid = service.pid();
    let reload = |run: &str, ttl: &str| {
        let ended = with(&[("INVOCATION_ID", run), (TTL, ttl)], &["reload", &pid]);
        let text = [ended.stdout, ended.stderr].concat();
        (ended.status.code(), String::from_utf8(text).expect("text"))
    };
    // systemd gives all processes of one run of a service the same `INVOCATION_ID`. If the `reload` command has the
    // same id as the node, the node reloads its settings with the command's environment variables. Otherwise the node
    // ignores them.
    let (code, text) = reload("b", "7m");
    assert!(code == Some(0) && text.contains("already"), "{text}");
    let (code, text) = reload("a", "7m");
    assert!(code == Some(0) && text.contains("5m -> 7m"), "{text}");
    let (code, text) = reload("a", "soon");
    assert!(code == Some(7) && text.contains(TTL), "{text}");
    let (code, text) = reload("b", "1m");
    assert!(code == Some(0) && text.contains("already"), "{text}");
}

#[tokio::test]
async fn the_limit_for_open_files_is_raised_to_the_hard_limit() {
    let mut command = Command::new("/bin/sh");
    let script = "ulimit -Sn 64; exec \"$0\" \"$@\"";
    let program = binary().get_program().to_owned();
    command.args(["-c", script]).arg(program);
    end_with_tests(&mut command);
    let service = Service::start(command, &[]).await;
    let limits = fs::read_to_string(format!("/proc/{}/limits", service.pid()));
    let limits = limits.expect("the process has limits");
    let files = limits
        .lines()
        .find(|line| line.starts_with("Max open files"));
    let files: Vec<_> = files
        .expect("a limit of files")
        .split_whitespace()
        .collect();
    assert_eq!(files[3], files[4], "{limits}");
}

#[tokio::test]
async fn a_node_can_bind_both_wildcard_addresses() {
    let service = Service::start(binary(), &["--bind=0.0.0.0,::"]).await;
    assert!(service.journal().contains("started"));
}

#[tokio::test]
async fn commands_ignore_invalid_variables_that_they_do_not_need() {
    let cluster = Cluster::shared().await;
    let http = format!("\"{}\"", cluster[0].addresses().http);
    let variables = [
        ("SHARD_CACHE_TIMEOUT", "soon"),
        ("SHARD_CACHE_OUTPUT", "xml"),
        ("SHARD_CACHE_HEALTHCHECK", "well"),
        ("SHARD_CACHE_GRPC_PORT", "http"),
        ("SHARD_CACHE_HTTP_ENDPOINT", &http),
    ];
    for arguments in [
        &["healthcheck"][..],
        &["version"],
        &["metrics"],
        &["config", "example"],
    ] {
        // `healthcheck` falls back to its default timeout, which a busy machine can exceed.
        until(&format!("{arguments:?} succeeds"), PATIENCE, async || {
            let output = with(&variables, arguments);
            met(output.status.success(), format!("{output:?}"))
        })
        .await;
    }
    let refused = with(&variables, &["get", "k"]);
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
}

#[tokio::test]
async fn quotes_around_the_value_of_a_variable_are_removed() {
    let cluster = Cluster::shared().await;
    let endpoints = format!("'{0},{0}'", cluster[0].addresses().grpc);
    let variables = [
        ("SHARD_CACHE_ENDPOINT", endpoints.as_str()),
        ("SHARD_CACHE_TIMEOUT", "\"30s\""),
        ("SHARD_CACHE_CONSISTENCY", "\"quorum\""),
        ("SHARD_CACHE_DEGRADE", "\"no\""),
        ("SHARD_CACHE_TTL", "'1h'"),
        ("SHARD_CACHE_OUTPUT", "\"json\""),
    ];
    let set = with(&variables, &["set", "service:quoted", "v"]);
    assert!(set.status.success(), "{set:?}");
    let get = with(&variables, &["get", "service:quoted"]);
    let document: serde_json::Value = serde_json::from_slice(&get.stdout).expect("JSON");
    assert_eq!(document["value"], "v", "{get:?}");
    let left = document["ttl_seconds"].as_f64().expect("a time to live");
    assert!(left <= 3600.0, "{left}");
}
