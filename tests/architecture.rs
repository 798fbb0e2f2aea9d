//! Enforces the parts of `docs/internals/architecture.md` that the compiler does not: which module may import which,
//! and where code may use clocks, randomness, tasks and the environment. Reads the sources as text, so that errors name
//! file and line.

#[path = "architecture/crates.rs"]
mod crates;
#[path = "architecture/cycles.rs"]
mod cycles;
#[path = "architecture/imports.rs"]
mod imports;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The sources of the node's crates, from the lowest layer to the highest.
const LAYERS: [&str; 5] = [
    "crates/core/src",
    "crates/runtime/src",
    "crates/replication/src",
    "crates/redis/src",
    "src",
];
/// The node's crates that the layers import as one module: `config` and `rdb`.
const MODULE_CRATES: [&str; 2] = ["crates/config/src", "crates/rdb/src"];
/// The layers whose modules every higher layer may import.
const OPEN_LAYERS: [&str; 2] = [LAYERS[0], LAYERS[1]];

/// The modules of the node, each with the modules that it may import, apart from those of lower `OPEN_LAYERS`.
const ARROWS: &str = "
# core
retention:
tree: retention time
value: retention tree
collections: tree value
envelope: collections value version
event:
key:
named:
owner_set:
pattern:
planted:
protocol:
scale:
sync:
time:
trace:
subscription: pattern
version: sync
receipts: version
slot_set: key
intent: key patch tree value version
store: collections envelope intent key pattern planted receipts slot_set sync tree value version
permits: key slot_set time version
ring: key owner_set protocol slot_set time version
update: collections envelope store tree value version
patch: tree value version
proposal: intent key patch receipts ring store
operation: intent key patch permits proposal receipts ring store time trace update version
survey: key ring store version
quorum: named operation owner_set ring store version

# runtime
clock:
documents:
clock_skew: clock
workers: clock
pacer: clock
background: clock overload
overload: clock
profiles: workers
telemetry: clock config security
security: clock config pacer

# replication
removal:
wal: removal
staging: wal
local_reads:
replica: local_reads staging wal
cluster_map:
transport: local_reads replica staging wal
context: cluster_map replica transport wal
fetch: context staging transport
hints: context replica staging transport
slot_copy: cluster_map context hints local_reads removal replica staging transport wal
repair: context hints replica slot_copy transport
coordinator: cluster_map context hints local_reads replica staging transport wal
keyspace: context coordinator replica transport
notifications: context transport
expired_fields: context coordinator notifications
popularity: context coordinator slot_copy transport

# redis
wire:
commands: rdb wire
scripts: commands wire

# src
history:
usage:
frontend: coordinator keyspace notifications transport usage wal
peer: coordinator fetch frontend notifications replica slot_copy transport wal
grpc: coordinator frontend keyspace
http: coordinator frontend keyspace
resp: coordinator expired_fields frontend keyspace notifications rdb usage wal
node: cluster_map context coordinator expired_fields fetch frontend grpc hints history http keyspace notifications peer
    popularity removal repair replica resp slot_copy staging transport usage wal
fuzzing: coordinator frontend grpc rdb resp transport wal
";

fn arrows() -> BTreeMap<&'static str, BTreeSet<&'static str>> {
    let mut arrows: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    let mut module = "";
    for line in ARROWS.lines().filter(|line| !line.starts_with('#')) {
        let used = match line.split_once(':') {
            Some((name, used)) => {
                module = name;
                used
            }
            None => line,
        };
        if !module.is_empty() {
            arrows
                .entry(module)
                .or_default()
                .extend(used.split_whitespace());
        }
    }
    arrows
}

/// Crates that pure modules must not use. Pure modules have no I/O, no tasks and no clock.
const SHELL_CRATES: &[&str] = &["tokio", "tonic", "axum", "hyper_util", "http", "foca"];
/// The pure modules outside the crate `core`, by the beginning of their paths.
const PURE: &[&str] = &[
    "crates/replication/src/coordinator/explanation.rs",
    "crates/replication/src/coordinator/exchange/pending.rs",
    "crates/replication/src/coordinator/request.rs",
    "crates/replication/src/hints/store",
    "crates/replication/src/notifications/gaps.rs",
    "crates/replication/src/notifications/held.rs",
    "crates/replication/src/notifications/keys.rs",
    "crates/replication/src/notifications/prefixes.rs",
    "crates/replication/src/notifications/publisher.rs",
    "crates/replication/src/notifications/topics.rs",
    "crates/replication/src/transport/link.rs",
    "crates/runtime/src/background/backoff.rs",
    "crates/runtime/src/clock_skew",
    "crates/runtime/src/overload/control.rs",
    "crates/runtime/src/overload/memory.rs",
    "crates/runtime/src/overload/meter.rs",
    "membership/src/record.rs",
    "membership/src/timers.rs",
    "membership/src/view.rs",
    "src/history/",
];

/// Calls with side effects, and the only files that may contain them.
const BANNED: &[(&str, &[&str])] = &[
    (
        "Instant::now",
        // The simulator and the model checker for slots (`sim/model`) measure their own speed.
        &[
            "crates/runtime/src/clock.rs",
            "membership/src/driver.rs",
            "sim/model/src/main.rs",
            "sim/src/cli/cpu_time.rs",
        ],
    ),
    (
        "SystemTime::now",
        &["crates/runtime/src/clock.rs", "membership/src/driver.rs"],
    ),
    (
        "tokio::time::",
        &["crates/runtime/src/clock.rs", "membership/src/driver.rs"],
    ),
    ("tokio::spawn", &[]),
    ("spawn_blocking", &["crates/runtime/src/workers.rs"]),
    ("rand::rng()", &[]),
    ("rand::random", &[]),
    ("env::var", &["crates/config/src/environment.rs"]),
    // No file may use these calls, because the C library would load the machine's Name Service Switch modules to
    // resolve a name, which can crash a statically linked program. Resolve host names with `shard_cache_resolver`
    // instead.
    ("lookup_host", &[]),
    ("to_socket_addrs", &[]),
    ("ToSocketAddrs", &[]),
];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Reads the Rust sources in a folder, without test modules. The keys are paths relative to the repository.
fn sources(folder: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut folders = vec![root().join(folder)];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a source folder can be read") {
            let path = entry.expect("a folder entry can be read").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let name = relative(&path);
                if !name.contains("test") {
                    let text = fs::read_to_string(&path).expect("a source can be read");
                    found.insert(name, without_tests(&text));
                }
            }
        }
    }
    found
}

/// The sources of a node, including those of its membership protocol.
fn node_sources() -> impl Iterator<Item = (String, String)> {
    LAYERS
        .into_iter()
        .chain(MODULE_CRATES)
        .chain(["membership/src"])
        .flat_map(sources)
}

/// The sources of all code that runs in the simulator, of the simulator itself, and of the slot model (`sim/model`).
fn all_sources() -> impl Iterator<Item = (String, String)> {
    let others = ["crates/checker/src", "sim/src", "sim/model/src"];
    node_sources().chain(others.into_iter().flat_map(sources))
}

/// The imports between the modules of the crate whose sources are in `folder`.
fn imports_of(folder: &str) -> imports::Crate {
    let below = format!("{folder}/");
    let sources = sources(folder).into_iter();
    imports::Crate::new(sources.map(|(path, text)| (path.replacen(&below, "", 1), text)))
}

fn relative(path: &Path) -> String {
    let path = path
        .strip_prefix(root())
        .expect("sources are below the root");
    path.to_string_lossy().into_owned()
}

/// Removes the test module, and blanks comments. Line numbers stay the same.
fn without_tests(text: &str) -> String {
    let code = text
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or(text);
    let blank = |line: &str| match line.split_once("//") {
        Some((code, _comment)) => code.to_owned(),
        None => line.to_owned(),
    };
    code.lines().map(blank).collect::<Vec<_>>().join("\n")
}

#[test]
fn modules_import_only_what_the_arrows_allow() {
    let arrows = arrows();
    let mut open = BTreeSet::new();
    let mut violations = Vec::new();
    for layer in LAYERS {
        let imports = imports_of(layer);
        for (module, used) in imports.of_top_level_modules() {
            let Some(allowed) = arrows.get(module) else {
                violations.push(format!("{layer}: module {module} is missing in ARROWS"));
                continue;
            };
            let is_forbidden =
                |it: &&str| *it != module && !allowed.contains(it) && !open.contains(*it);
            let forbidden = used.into_iter().filter(is_forbidden);
            violations.extend(forbidden.map(|it| format!("{layer}: {module} must not use {it}")));
        }
        if layer == "crates/runtime/src" {
            open.insert("config".to_owned());
        }
        if OPEN_LAYERS.contains(&layer) {
            open.extend(
                imports
                    .of_top_level_modules()
                    .into_keys()
                    .map(str::to_owned),
            );
        }
    }
    assert!(
        violations.is_empty(),
        "{}",
        violations.join(
            "
"
        )
    );
}

/// The folders of the coordinator, and `api.rs`, which passes calls on to them. Each imports only those before it.
const COORDINATOR_FOLDERS: [&str; 9] = [
    "exchange",
    "context",
    "read",
    "update",
    "write",
    "single_owner",
    "permits",
    "transaction",
    "api",
];

#[test]
fn the_folders_of_the_coordinator_import_in_one_direction() {
    // The files beside the folders are below all of them. `coordinator.rs` assembles the folders, and has no rank.
    let rank = |module: &[String]| match module {
        [top, child, rest @ ..] if top == "coordinator" && child != "tests" => {
            let rank = COORDINATOR_FOLDERS.iter().position(|it| it == child);
            assert!(
                rank.is_some() || rest.is_empty(),
                "{child} is missing in COORDINATOR_FOLDERS"
            );
            Some(rank)
        }
        _ => None,
    };
    let edges = imports_of("crates/replication/src").edges();
    let ranked = edges
        .iter()
        .filter_map(|(from, to)| Some((rank(from)?.cmp(&rank(to)?), from, to)));
    let (upwards, others): (Vec<_>, Vec<_>) = ranked.partition(|it| it.0.is_lt());
    assert!(
        others.iter().any(|it| it.0.is_gt()),
        "no import between the folders was found"
    );
    assert!(upwards.is_empty(), "these imports run upwards: {upwards:?}");
}

/// A part that held the `Coordinator` could call any other part.
#[test]
fn the_parts_of_the_coordinator_do_not_use_it() {
    let is_part = |file: &str| !file.ends_with("/api.rs") && !file.contains("/tests");
    let is_user = |text: &str| {
        let mut words = text.split(|it: char| !it.is_alphanumeric());
        words.any(|it| it == "Coordinator")
    };
    let parts = node_sources().filter(|(file, _)| {
        file.starts_with("crates/replication/src/coordinator/") && is_part(file)
    });
    let (users, others): (Vec<_>, Vec<_>) = parts.partition(|(_, text)| is_user(text));
    assert!(!others.is_empty(), "no part was found");
    let users = Vec::from_iter(users.into_iter().map(|(file, _)| file));
    assert!(users.is_empty(), "these files use it: {users:?}");
}

#[test]
fn imports_have_no_cycles() {
    let others = [
        "bench/src",
        "chaos/src",
        "client/src",
        "crates/checker/src",
        "crates/cli/src",
        "crates/launcher/src",
        "crates/resolver/src",
        "membership/src",
        "program",
        "sim/model/src",
        "sim/src",
    ];
    let mut violations = Vec::new();
    for folder in LAYERS.into_iter().chain(MODULE_CRATES).chain(others) {
        let found = cycles::cycles(&imports_of(folder).edges());
        violations.extend(found.iter().map(|cycle| format!("{folder}: {cycle}")));
    }
    assert!(
        violations.is_empty(),
        "{}",
        violations.join(
            "
"
        )
    );
}

#[test]
fn pure_modules_use_neither_runtime_nor_network() {
    let core =
        fs::read_to_string(root().join("crates/core/Cargo.toml")).expect("a manifest can be read");
    for name in SHELL_CRATES {
        let name = name.replace('_', "-");
        assert!(
            !core.contains(&format!(
                "
{name}"
            )),
            "core depends on {name}"
        );
    }
    let sources: Vec<_> = node_sources().collect();
    let mut violations = Vec::new();
    for path in PURE {
        let mut files = sources
            .iter()
            .filter(|(file, _)| file.starts_with(path))
            .peekable();
        assert!(files.peek().is_some(), "{path} does not exist");
        for (file, text) in files {
            for (number, line) in text.lines().enumerate() {
                let uses_shell = SHELL_CRATES
                    .iter()
                    .any(|name| line.contains(&format!("{name}::")));
                if uses_shell || line.contains(" async fn ") {
                    violations.push(format!("{file}:{}: {}", number + 1, line.trim()));
                }
            }
        }
    }
    assert!(
        violations.is_empty(),
        "{}",
        violations.join(
            "
"
        )
    );
}

#[test]
fn foca_stays_inside_the_agent() {
    for (file, text) in node_sources() {
        let inside = file.starts_with("membership/src/agent")
            || file == "membership/src/identity.rs"
            || file == "membership/src/codec.rs";
        assert!(inside || !text.contains("foca::"), "{file} uses foca");
    }
}

#[test]
fn only_listed_files_call_the_system() {
    let mut violations = Vec::new();
    for (file, text) in all_sources() {
        for (number, line) in text.lines().enumerate() {
            for (call, seams) in BANNED {
                if line.contains(call) && !seams.contains(&file.as_str()) {
                    violations.push(format!("{file}:{}: {}", number + 1, line.trim()));
                }
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn every_select_is_biased() {
    let mut violations = Vec::new();
    let command_line = ["crates/cli/src", "program"].into_iter().flat_map(sources);
    for (file, text) in all_sources().chain(command_line) {
        for (number, block) in text.split("select! {").enumerate().skip(1) {
            if !block.trim_start().starts_with("biased;") {
                violations.push(format!("{file}: select! number {number} is not biased"));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn the_default_build_contains_no_test_features() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("the manifest can be read");
    assert!(
        manifest.contains("\ndefault = [\"profiling\"]\n"),
        "the feature planted-bugs must stay off"
    );
    for (file, text) in node_sources() {
        assert!(
            !text.contains("shuttle::") || file == "crates/core/src/sync.rs",
            "{file} uses shuttle"
        );
    }
}
