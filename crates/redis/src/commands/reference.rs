//! The table of commands in `docs/redis.md`. A test checks that it is up to date.

use super::{
    row::{Group, Row},
    table::GROUPS,
};

/// A row for each group of commands.
fn table() -> String {
    let groups = GROUPS.iter().copied().flatten();
    let rows = groups.map(|group: &Group| {
        let commands: Vec<String> = group.commands.iter().map(name).collect();
        let differences = match group.differences {
            "" => "None.",
            differences => differences,
        };
        format!("| {} | {differences} |\n", commands.join(" "))
    });
    let head = "| commands | differences |\n|---|---|\n".to_owned();
    rows.fold(head, |table, row| table + &row)
}

/// The name of a command, with its options in parentheses.
fn name(row: &Row) -> String {
    let name = row.name.to_uppercase();
    if row.options.is_empty() {
        return format!("`{name}`");
    }
    let options = row.options.split(' ').map(|option| format!("`{option}`"));
    let options: Vec<String> = options.collect();
    format!("`{name}` ({})", options.join(" "))
}

#[test]
fn the_documentation_lists_all_commands() {
    let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/redis.md");
    let page = std::fs::read_to_string(file).expect("docs/redis.md is readable");
    let table = table();
    assert!(
        page.contains(&table),
        "docs/redis.md must contain this table:\n{table}"
    );
}
