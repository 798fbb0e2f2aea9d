//! Formats the results of the membership measurements as a Markdown table, and inserts it into a document such as
//! `sim/scale.md`.

use super::{LOSSES, PhaseTime, Variant, VariantResults};

/// Marker before the table in a document.
pub const BEGIN: &str = "<!-- scale: begin -->";
/// Marker after the table.
pub const END: &str = "<!-- scale: end -->";

/// The table, with one column for each measured variant of the membership protocol.
pub fn render(nodes: u16, seed: u64, columns: &[(Variant, VariantResults)]) -> String {
    let mut rows = vec![row("", columns, |(variant, _)| variant.title().to_owned())];
    rows.push(format!("|---|{}", "---|".repeat(columns.len())));
    let figure = |label: &str, cell: &dyn Fn(&VariantResults) -> String| {
        row(label, columns, |(_, figures)| cell(figures))
    };
    rows.push(figure("join: every node knows all nodes", &|it| {
        took(it.join)
    }));
    rows.push(figure("crash: detected by half, 99 %, all nodes", &|it| {
        it.crash.map(took).join(", ")
    }));
    rows.push(figure("partition: each half knows only itself", &|it| {
        took(it.split)
    }));
    rows.push(figure("heal: every node knows all nodes", &|it| {
        took(it.heal)
    }));
    for (index, percent) in LOSSES.iter().enumerate() {
        let label = format!("{percent} % loss: false positives per node-hour");
        rows.push(figure(&label, &|it| {
            format!("{:.2}", it.losses[index].false_downs)
        }));
    }
    for (index, percent) in LOSSES.iter().enumerate() {
        let label = format!("{percent} % loss: datagrams, bytes per node and second");
        rows.push(figure(&label, &|it| {
            let loss = it.losses[index];
            format!("{:.1}, {:.0}", loss.datagrams, loss.bytes)
        }));
    }
    rows.push(figure("full states, bytes per node and second", &|it| {
        format!("{:.0}", it.losses[0].state_bytes)
    }));
    format!("{nodes} nodes, seed {seed}:\n\n{}\n", rows.join("\n"))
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

fn row<T>(label: &str, columns: &[T], cell: impl Fn(&T) -> String) -> String {
    let cells: Vec<_> = columns.iter().map(cell).collect();
    format!("| {label} | {} |", cells.join(" | "))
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
