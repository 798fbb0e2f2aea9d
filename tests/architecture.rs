//! Enforces the architecture that `src/lib.rs` describes: which module may import which, and where code may use clocks,
//! randomness, tasks and the environment. Reads the sources as text, so that errors name file and line.

#[path = "architecture/circles.rs"]
mod circles;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The modules of the main crate, each with the modules that it may import.
const ARROWS: &str = "
# Pure values.
sync:
protocol:
collections:
clock:
key:
version: sync
clock_skew: clock sync
trace:
pattern:
planted:
slot_set: key
store: key planted slot_set sync version
ring: clock key protocol slot_set
update: collections store version
patch: collections store version
operation: clock key patch ring store trace update version
survey: key ring store version

# The asynchronous shell.
workers: clock
pacer: clock
telemetry: clock config sync trace
config: version
security: clock config key pacer
wal: clock config key patch ring store telemetry version workers
replica: clock key operation patch ring store survey telemetry trace update version
transport: clock clock_skew key operation patch replica ring security slot_set store survey sync telemetry
    trace update version wal workers
background: clock sync
cluster_map: key ring slot_set sync
context: background clock clock_skew cluster_map replica store telemetry transport version
    wal workers
hints: background clock context key planted replica ring slot_set store sync telemetry trace
    transport version
slot_copy: background clock cluster_map context hints key planted replica ring slot_set store
    sync telemetry transport wal
repair: background clock context hints key planted protocol replica ring slot_copy slot_set store survey sync
    telemetry transport version
coordinator: clock clock_skew cluster_map context hints key operation patch planted protocol ring slot_set
    store sync telemetry trace transport update version wal workers
keyspace: clock context coordinator key protocol ring store survey telemetry transport version
notifications: clock context key pattern protocol ring store sync transport version
overload: clock sync
history: clock clock_skew store telemetry
api: clock clock_skew collections coordinator key keyspace notifications operation overload replica security slot_copy store telemetry trace
    survey transport pacer update version wal workers
http: api clock collections config coordinator documents key keyspace profiles security store telemetry update version
    workers
resp: api clock collections coordinator key keyspace notifications overload pattern security store sync telemetry update version workers
node: api background clock clock_skew cluster_map config context coordinator hints history http key
    keyspace notifications operation overload protocol repair replica resp ring security slot_copy store telemetry transport
    pacer sync version wal
    workers
documents: key
profiles: workers
cli: api clock config documents key node planted ring security telemetry wal
fuzzing: api config coordinator resp transport wal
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
const PURE: &[&str] = &[
    "store",
    "version",
    "clock_skew",
    "ring",
    "key",
    "operation",
    "patch",
    "survey",
    "history",
    "sync",
    "trace",
];
const PURE_FILES: &[&str] = &[
    "src/coordinator/quorum.rs",
    "src/coordinator/pending.rs",
    "src/coordinator/request.rs",
    "src/coordinator/explanation.rs",
    "src/background/backoff.rs",
    "src/hints/store.rs",
    "src/hints/store/queue.rs",
    "src/notifications/keys.rs",
    "src/notifications/prefixes.rs",
    "src/notifications/topics.rs",
    "src/overload/control.rs",
    "src/overload/memory.rs",
    "src/overload/meter.rs",
    "src/transport/link.rs",
    "membership/src/view.rs",
    "membership/src/record.rs",
    "membership/src/timers.rs",
];

/// Calls with side effects, and the only files that may contain them.
const BANNED: &[(&str, &[&str])] = &[
    (
        "Instant::now",
        // The simulator and the model checker for slots (`sim/model`) measure their own speed.
        &[
            "src/clock.rs",
            "membership/src/driver.rs",
            "sim/model/src/main.rs",
            "sim/src/cli/cpu_time.rs",
        ],
    ),
    (
        "SystemTime::now",
        &["src/clock.rs", "membership/src/driver.rs"],
    ),
    (
        "tokio::time::",
        &["src/clock.rs", "membership/src/driver.rs"],
    ),
    ("tokio::spawn", &[]),
    ("spawn_blocking", &["src/workers.rs"]),
    ("rand::rng()", &[]),
    ("rand::random", &[]),
    ("env::var", &["src/config/environment.rs"]),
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

/// The sources of all code that runs in the simulator, of the simulator itself, and of the slot model (`sim/model`).
fn all_sources() -> impl Iterator<Item = (String, String)> {
    [
        "src",
        "membership/src",
        "crates/checker/src",
        "sim/src",
        "sim/model/src",
    ]
    .into_iter()
    .flat_map(sources)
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

/// The module of the main crate that a file belongs to.
fn module_of(file: &str) -> Option<&str> {
    let rest = file.strip_prefix("src/")?;
    let first = rest.split('/').next()?;
    let name = first.strip_suffix(".rs").unwrap_or(first);
    (!matches!(name, "lib" | "main")).then_some(name)
}

/// The modules that a source imports after `crate::`, including grouped imports.
fn used_modules(text: &str) -> BTreeSet<String> {
    let mut used = BTreeSet::new();
    let mut rest = text;
    while let Some(at) = rest.find("crate::") {
        rest = &rest[at + "crate::".len()..];
        if let Some(group) = rest.strip_prefix('{') {
            used.extend(top_level_names(group));
        } else {
            used.insert(leading_name(rest));
        }
    }
    used
}

/// The first path segment of each item in a group `{a::b, c, d::{e, f}}`. `group` begins after the opening brace.
fn top_level_names(group: &str) -> Vec<String> {
    let (mut names, mut depth, mut item) = (Vec::new(), 0, String::new());
    for character in group.chars() {
        match character {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => names.push(leading_name(std::mem::take(&mut item).trim())),
            other => item.push(other),
        }
    }
    names.push(leading_name(item.trim()));
    names.retain(|name| !name.is_empty());
    names
}

fn leading_name(path: &str) -> String {
    path.chars()
        .take_while(|character| character.is_alphanumeric() || *character == '_')
        .collect()
}

#[test]
fn modules_depend_only_on_lower_layers() {
    let arrows = arrows();
    let mut violations = Vec::new();
    for (file, text) in sources("src") {
        let Some(module) = module_of(&file) else {
            continue;
        };
        let Some(allowed) = arrows.get(module) else {
            violations.push(format!("{file}: module {module} is missing in ARROWS"));
            continue;
        };
        for used in used_modules(&text) {
            let known = arrows.contains_key(used.as_str());
            if known && used != module && !allowed.contains(used.as_str()) {
                violations.push(format!("{file}: {module} must not use {used}"));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn allowed_imports_have_no_cycle() {
    let arrows = arrows();
    let mut below: BTreeSet<&str> = BTreeSet::new();
    while below.len() < arrows.len() {
        let before = below.len();
        for (module, allowed) in &arrows {
            if allowed.iter().all(|used| below.contains(used)) {
                below.insert(module);
            }
        }
        let stuck: Vec<_> = arrows
            .keys()
            .filter(|module| !below.contains(*module))
            .collect();
        assert!(below.len() > before, "import cycle: {stuck:?}");
    }
}

#[test]
fn no_two_files_import_each_other() {
    for folder in [
        "src",
        "membership/src",
        "client/src",
        "chaos/src",
        "crates/checker/src",
        "bench/src",
        "crates/launcher/src",
        "sim/src",
        "sim/model/src",
    ] {
        let below = format!("{folder}/");
        let sources = sources(folder).into_iter();
        let sources = sources.map(|(path, text)| (path.replacen(&below, "", 1), text));
        let found = circles::circles(sources.collect());
        assert!(found.is_empty(), "{folder}:\n{}", found.join("\n"));
    }
}

#[test]
fn pure_modules_use_neither_runtime_nor_network() {
    let mut violations = Vec::new();
    let all = sources("src").into_iter().chain(sources("membership/src"));
    for (file, text) in all {
        let pure = module_of(&file).is_some_and(|module| PURE.contains(&module))
            || PURE_FILES.contains(&file.as_str());
        if !pure {
            continue;
        }
        for (number, line) in text.lines().enumerate() {
            for name in SHELL_CRATES {
                if line.contains(&format!("{name}::")) || line.contains(" async fn ") {
                    violations.push(format!("{file}:{}: {}", number + 1, line.trim()));
                }
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn foca_stays_inside_the_agent() {
    for (file, text) in sources("src").into_iter().chain(sources("membership/src")) {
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
        // The command line is not part of a node, and is not simulated.
        if file.starts_with("src/cli/") {
            continue;
        }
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
    for (file, text) in all_sources() {
        for (number, block) in text.split("select! {").enumerate().skip(1) {
            if !block.trim_start().starts_with("biased;") {
                violations.push(format!("{file}: select! number {number} is not biased"));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn nothing_depends_on_the_simulator() {
    for manifest in [
        "Cargo.toml",
        "client/Cargo.toml",
        "membership/Cargo.toml",
        "proto/Cargo.toml",
    ] {
        let text = fs::read_to_string(root().join(manifest)).expect("a manifest can be read");
        assert!(
            !text.contains("shard-cache-sim"),
            "{manifest} names the simulator"
        );
    }
}

#[test]
fn the_default_build_contains_no_test_features() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("the manifest can be read");
    assert!(
        manifest.contains("\ndefault = [\"profiling\"]\n"),
        "the features race and planted-bugs must stay off"
    );
    for (file, text) in sources("src") {
        assert!(
            !text.contains("shuttle::") || file == "src/sync.rs",
            "{file} uses shuttle"
        );
    }
}
