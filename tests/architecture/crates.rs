//! Dependencies between crates that would compile, but would slow down builds or add test code to the program.

use std::collections::BTreeSet;

const LOCK_FILE: &str = include_str!("../../Cargo.lock");

/// The packages that `package` or its tests need, directly or indirectly. Includes `package`.
fn dependencies(package: &'static str) -> BTreeSet<&'static str> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![package]);
    while let Some(name) = pending.pop() {
        if !found.insert(name) {
            continue;
        }
        let heading = format!("name = \"{name}\"\n");
        assert!(LOCK_FILE.contains(&heading), "{name} does not exist");
        let entries = LOCK_FILE.split("[[package]]\n");
        let lines = entries
            .filter(|entry| entry.starts_with(&heading))
            .flat_map(str::lines);
        pending.extend(lines.filter_map(|line| line.strip_prefix(" \"")?.split([' ', '"']).next()));
    }
    found
}

#[test]
fn the_program_does_not_depend_on_the_simulator() {
    assert!(!dependencies("shard-cache").contains("shard-cache-sim"));
}

#[test]
fn crates_do_not_compile_unrelated_parts_of_the_program() {
    let program = dependencies("shard-cache");
    for (package, unrelated) in [
        ("shard-cache-sim", "ratatui"),
        ("shard-cache-sim", "shard-cache-bench"),
        ("shard-cache-cli", "shard-cache-redis"),
        ("shard-cache-cli", "shard-cache-replication"),
        ("shard-cache-redis", "shard-cache-replication"),
    ] {
        assert!(program.contains(unrelated), "the program lacks {unrelated}");
        assert!(
            !dependencies(package).contains(unrelated),
            "{package} depends on {unrelated}"
        );
    }
}
