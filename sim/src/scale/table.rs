//! Formats the results of the membership measurements as a Markdown table, and inserts it into a document such as
//! `sim/scale.md`.

use super::{LOSSES, PhaseTime, Results};

/// Marker before the table in a document.
pub const BEGIN: &str = "<!-- scale: begin -->";
/// Marker after the table.
pub const END: &str = "<!-- scale: end -->";

/// The table, with its title.
pub fn render(nodes: u16, seed: u64, results: &Results) -> String {
    let mut table = format!("{nodes} nodes, seed {seed}:\n\n|  | result |\n|---|---|\n");
    let mut row = |label: &str, cell: String| table += &format!("| {label} | {cell} |\n");
    row("join: every node knows all nodes", took(results.join));
    let crash = results.crash.map(took).join(", ");
    row("crash: detected by half, 99 %, all nodes", crash);
    row(
        "partition: each half knows only itself",
        took(results.split),
    );
    row("heal: every node knows all nodes", took(results.heal));
    for (percent, loss) in LOSSES.iter().zip(&results.losses) {
        let label = format!("{percent} % loss: false positives per node-hour");
        row(&label, format!("{:.2}", loss.false_downs));
    }
    for (percent, loss) in LOSSES.iter().zip(&results.losses) {
        let label = format!("{percent} % loss: datagrams, bytes per node and second");
        row(&label, format!("{:.1}, {:.0}", loss.datagrams, loss.bytes));
    }
    let states = format!("{:.0}", results.losses[0].state_bytes);
    row("full states, bytes per node and second", states);
    table
}

/// Replaces the table between the markers of a document. `None` if the markers are missing.
pub fn insert(document: &str, table: &str) -> Option<String> {
    let (before, rest) = document.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{BEGIN}\n{table}{END}{after}"))
}

/// The titles of the columns and rows. They do not depend on the results, so a test can compare those in `sim/scale.md`
/// with those of a new table.
pub fn shape(table: &str) -> Vec<&str> {
    let mut rows = table.lines().filter(|line| line.starts_with('|'));
    let header = rows.next();
    let labels = rows.map(|line| line.split('|').nth(1).unwrap_or_default().trim());
    header.into_iter().chain(labels).collect()
}

fn took(took: PhaseTime) -> String {
    match took {
        PhaseTime::Time(time) => format!("{:.2} s", time.as_secs_f64()),
        PhaseTime::Beyond(limit, share) => {
            let percent = share * 100.0;
            format!("not in {} s: {percent:.2} % wrong", limit.as_secs())
        }
    }
}
