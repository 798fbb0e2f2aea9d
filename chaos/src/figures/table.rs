//! Formats the measurements of `chaos/figures` as a Markdown table, and inserts the table into a document.

/// Marks the start of the table in a document.
pub(crate) const BEGIN: &str = "<!-- figures: begin -->";
/// Marks the end of the table.
pub(crate) const END: &str = "<!-- figures: end -->";

/// Which extreme of the values is the worst.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Worst {
    /// The largest value, for times.
    Largest,
    /// The smallest value, for rates.
    Smallest,
}

/// The table row for one measurement: the number of values, their median and the worst value.
pub(crate) fn row(label: &str, values: &[f64], unit: &str, worst: Worst) -> String {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let worst = match worst {
        Worst::Largest => sorted.last(),
        Worst::Smallest => sorted.first(),
    };
    // With an even number of values, this is the larger of the two in the middle.
    let median = sorted.get(sorted.len() / 2);
    let [median, worst] = [median, worst]
        .map(|value| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.2} {unit}")));
    format!("| {label} | {} | {median} | {worst} |\n", sorted.len())
}

/// The row of a figure that cannot be measured on this machine.
pub(crate) fn missing_row(label: &str, why: &str) -> String {
    format!("| {label} (not measured: {why}) | - | - | - |\n")
}

pub(crate) fn render(rows: &[String]) -> String {
    format!(
        "| figure | runs | p50 | worst |\n|---|---|---|---|\n{}",
        rows.concat()
    )
}

/// Returns `document` with `table` in place of the text between `BEGIN` and `END`. `None` if a marker is missing.
pub(crate) fn insert(document: &str, table: &str) -> Option<String> {
    let (before, rest) = document.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{BEGIN}\n{table}{END}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_the_median_and_the_worst_of_its_runs() {
        let rows = [
            row("t", &[3.0, 1.0, 2.0], "s", Worst::Largest),
            row("r", &[3.0, 1.0], "MiB/s", Worst::Smallest),
            missing_row("x", "no root"),
        ];
        let table = render(&rows);
        assert_eq!(
            table.lines().skip(2).collect::<Vec<_>>(),
            [
                "| t | 3 | 2.00 s | 3.00 s |",
                "| r | 2 | 3.00 MiB/s | 1.00 MiB/s |",
                "| x (not measured: no root) | - | - | - |",
            ]
        );
    }

    #[test]
    fn a_table_replaces_the_one_that_was_there() {
        let document = format!("a\n{BEGIN}\nold\n{END}\nb\n");
        let expected = format!("a\n{BEGIN}\nnew\n{END}\nb\n");
        assert_eq!(insert(&document, "new\n"), Some(expected));
        assert_eq!(insert("no markers", "new\n"), None);
    }
}
