//! The interactive display of `shard-cache top`, and its keys.

use std::ops::ControlFlow;

use ratatui::{
    Frame,
    crossterm::event::{KeyCode, KeyEvent, KeyModifiers},
    layout::{Constraint, Layout, Rect},
    style::{Color, Stylize as _},
    text::Line,
    widgets::{Block, Borders, Paragraph, Row, Table, Wrap},
};
use shard_cache_client::cluster::HistoryResponse;

use super::model::{self, COLUMNS, Model};
use crate::output::printable;

pub(super) struct Screen {
    model: Model,
    /// What the screen shows while it is paused.
    paused: Option<Model>,
    /// Why the last request failed.
    error: Option<String>,
    sort_column: usize,
    is_reversed: bool,
    filter: String,
    is_typing: bool,
}

impl Screen {
    pub(super) const fn new(model: Model) -> Self {
        Self {
            model,
            paused: None,
            error: None,
            sort_column: 0,
            is_reversed: false,
            filter: String::new(),
            is_typing: false,
        }
    }

    pub(super) fn receive(&mut self, response: Result<HistoryResponse, String>) {
        // After a failure, the next node sends all events again, with the times of other observers.
        if self.error.is_some() && response.is_ok() {
            self.model = Model::default();
        }
        self.error = response.map(|it| self.model.add(it)).err();
    }

    /// Breaks if the user quits.
    pub(super) fn press(&mut self, key: KeyEvent) -> ControlFlow<()> {
        match key.code {
            KeyCode::Char('c') if key.modifiers == KeyModifiers::CONTROL => {
                return ControlFlow::Break(());
            }
            KeyCode::Char(character) if self.is_typing => self.filter.push(character),
            KeyCode::Backspace if self.is_typing => drop(self.filter.pop()),
            KeyCode::Enter => self.is_typing = false,
            KeyCode::Esc => (self.filter, self.is_typing) = (String::new(), false),
            KeyCode::Char('/') => self.is_typing = true,
            KeyCode::Char('q') => return ControlFlow::Break(()),
            KeyCode::Char('r') => self.is_reversed = !self.is_reversed,
            KeyCode::Char(' ') => self.paused = self.paused.is_none().then(|| self.model.clone()),
            KeyCode::Left => {
                self.sort_column = (self.sort_column + COLUMNS.len() - 1) % COLUMNS.len()
            }
            KeyCode::Right => self.sort_column = (self.sort_column + 1) % COLUMNS.len(),
            _ => {}
        }
        ControlFlow::Continue(())
    }

    pub(super) fn draw(&self, frame: &mut Frame<'_>) {
        let model = self.paused.as_ref().unwrap_or(&self.model);
        let rows = self.rows(model);
        let height = u16::try_from(rows.len() + 2).unwrap_or(u16::MAX);
        let (sentence, color) = match (&self.error, model.severity()) {
            (Some(error), _) => (
                format!("no answer, so this data is old: {error}"),
                Color::Red,
            ),
            (None, "ok") => (model.sentence(), Color::Green),
            (None, "warning") => (model.sentence(), Color::Yellow),
            (None, _) => (model.sentence(), Color::Red),
        };
        // One line is for the source, and one for the space that word wrapping leaves empty.
        let head_lines = 2 + sentence.len().div_ceil(frame.area().width.max(1).into());
        let [head, nodes, lists, help] = frame.area().layout(&Layout::vertical([
            Constraint::Length(u16::try_from(head_lines.max(4)).unwrap_or(u16::MAX)),
            Constraint::Max(height),
            Constraint::Min(5),
            Constraint::Length(1),
        ]));
        let paused = if self.paused.is_some() {
            " (paused)"
        } else {
            ""
        };
        let source = Line::from(printable(&model.source()) + paused);
        let lines = vec![source, Line::from(printable(&sentence)).fg(color).bold()];
        frame.render_widget(Paragraph::new(lines).wrap(Wrap { trim: true }), head);
        frame.render_widget(self.table(&rows, nodes.width), nodes);
        let [hot, events] = lists
            .layout(&Layout::horizontal([Constraint::Fill(2), Constraint::Fill(3)]).spacing(2));
        self.draw_list(frame, "Hot keys ", model.hot_keys(), hot);
        self.draw_list(frame, "Events (UTC) ", model.events(), events);
        let keys = match (self.is_typing, self.filter.as_str()) {
            (true, filter) => format!("filter: {filter}_   Enter keep   Esc clear"),
            (false, "") => "←→ sort   r reverse   / filter   Space pause   q quit".to_owned(),
            (false, filter) => {
                format!("filter: {filter}   Esc clear   ←→ sort   Space pause   q quit")
            }
        };
        frame.render_widget(Line::from(keys).reversed(), help);
    }

    fn matches(&self, text: &str) -> bool {
        text.to_lowercase().contains(&self.filter.to_lowercase())
    }

    /// Texts are in ascending order, and numbers in descending order.
    fn rows(&self, model: &Model) -> Vec<Vec<String>> {
        let mut rows = model.rows();
        rows.retain(|row| row.0[..2].iter().any(|(text, _)| self.matches(text)));
        rows.sort_by(|a, b| {
            let [(a_text, a), (b_text, b)] = [a, b].map(|it| &it.0[self.sort_column]);
            let numbers = b.unwrap_or(-1.0).total_cmp(&a.unwrap_or(-1.0));
            numbers.then(a_text.cmp(b_text))
        });
        if self.is_reversed {
            rows.reverse();
        }
        rows.into_iter().map(model::Row::texts).collect()
    }

    /// Has the names, and as many other columns as fit into `width`. These always include the column to sort by.
    fn table(&self, rows: &[Vec<String>], width: u16) -> Table<'static> {
        let cell = |column: usize, text: &str| match COLUMNS[column].starts_with('>') {
            true => Line::from(printable(text.trim_start_matches('>'))).right_aligned(),
            false => Line::from(printable(text)),
        };
        let width_of = |column: &usize| {
            let texts = rows
                .iter()
                .map(|row| &*row[*column])
                .chain([COLUMNS[*column]]);
            texts.map(|it| cell(*column, it).width()).max().unwrap_or(0)
        };
        let mut columns = Vec::from_iter(0..COLUMNS.len());
        while columns.iter().map(|it| width_of(it) + 1).sum::<usize>() > usize::from(width) + 1
            && let Some(last) = columns
                .iter()
                .rposition(|it| ![0, self.sort_column].contains(it))
        {
            columns.remove(last);
        }
        let titles = columns.iter().map(|&it| match it == self.sort_column {
            true => cell(it, COLUMNS[it]).reversed(),
            false => cell(it, COLUMNS[it]).bold(),
        });
        let widths = columns
            .iter()
            .map(|it| u16::try_from(width_of(it)).unwrap_or(u16::MAX));
        let row = |row: &Vec<String>| Row::new(columns.iter().map(|&it| cell(it, &row[it])));
        Table::new(rows.iter().map(row), widths).header(Row::new(titles))
    }

    fn draw_list(&self, frame: &mut Frame<'_>, title: &str, lines: Vec<String>, area: Rect) {
        let lines = lines
            .iter()
            .filter(|it| self.matches(it))
            .take(area.height.into());
        let lines = Vec::from_iter(lines.map(|it| Line::from(printable(it))));
        let block = Block::new().borders(Borders::TOP).title(title);
        frame.render_widget(Paragraph::new(lines).block(block), area);
    }
}

#[cfg(test)]
mod tests {
    use ratatui::{Terminal, backend::TestBackend};
    use shard_cache_client::cluster::{
        Event, HotKey, Member, NodeHistory, NodeReport, NodeStatus, Sample, StatusResponse,
    };

    use super::*;

    /// Node n1 has served `requests`, and n2 twice as many. n3 has sent no history.
    fn response(at_millis: u64, requests: u64) -> HistoryResponse {
        let node = |name: &str| NodeStatus {
            member: Some(Member {
                name: name.into(),
                ..Member::default()
            }),
            report: Some(NodeReport {
                status: "ok".into(),
                hot_keys: vec![HotKey {
                    key: format!("of {name}\x1b").into(),
                    hash: 1,
                    share: 0.5,
                }],
                ..NodeReport::default()
            }),
            error: String::new(),
        };
        let history = |(name, requests): (&str, u64)| NodeHistory {
            node: name.into(),
            samples: vec![Sample {
                at_millis,
                duration_millis: 1000,
                requests,
                hits: 3,
                misses: 1,
                latency_counts: vec![0, requests, 0],
                ..Sample::default()
            }],
            ..NodeHistory::default()
        };
        HistoryResponse {
            status: Some(StatusResponse {
                nodes: ["n1", "n2", "n3"].map(node).into(),
                ..StatusResponse::default()
            }),
            nodes: [("n1", requests), ("n2", 2 * requests)].map(history).into(),
            events: vec![Event {
                at_millis: 3_723_000,
                text: "n3 is up again".into(),
                ..Event::default()
            }],
            latency_bounds_seconds: vec![0.001, 0.003],
            ..HistoryResponse::default()
        }
    }

    /// The lines after these keys, with single spaces.
    fn shown(screen: &mut Screen, keys: &[KeyCode]) -> Vec<String> {
        assert!(
            keys.iter()
                .all(|key| screen.press((*key).into()).is_continue())
        );
        let mut terminal = Terminal::new(TestBackend::new(90, 20)).unwrap();
        let frame = terminal.draw(|frame| screen.draw(frame)).unwrap();
        let lines = frame.buffer.content.chunks(90);
        let lines = lines.map(|cells| String::from_iter(cells.iter().map(|it| it.symbol())));
        lines
            .map(|it| Vec::from_iter(it.split_whitespace()).join(" "))
            .collect()
    }

    fn order(lines: &[String]) -> String {
        lines
            .iter()
            .filter(|it| it.starts_with('n'))
            .map(|it| &it[..2])
            .collect()
    }

    #[test]
    fn a_long_headline_is_shown_whole() {
        let mut screen = Screen::new(Model::default());
        screen.receive(Err("some words ".repeat(40) + "end"));
        let lines = shown(&mut screen, &[]);
        assert!(lines.iter().any(|it| it.ends_with("end")), "{lines:?}");
    }

    #[test]
    fn the_screen_shows_sorts_filters_and_pauses() {
        use KeyCode::{Char, Enter, Esc, Right};

        let mut screen = Screen::new(Model::default());
        screen.receive(Ok(response(1000, 100)));
        let lines = shown(&mut screen, &[]);
        assert_eq!(lines[5], "n1 ok 100 75.0 2.00ms 2.98ms 0 0 0 0 0 B 0");
        assert!(shown(&mut screen, &[KeyCode::Left])[4].ends_with("MEMORY UPTIME"));
        shown(&mut screen, &[Right]);
        assert!(lines[7].starts_with("n3 ok, no history - - -"), "{lines:?}");
        assert_eq!(lines[10], r"50.0 % of n1 of n1\x1b 01:02:03 n3 is up again");
        assert_eq!(order(&shown(&mut screen, &[Right, Right])), "n2n1n3");
        assert_eq!(order(&shown(&mut screen, &[Char('r')])), "n3n1n2");
        let filtered = shown(
            &mut screen,
            &[Char('/'), Char('N'), Char('1'), Enter, Char(' ')],
        );
        assert!(
            order(&filtered) == "n1" && !filtered.concat().contains("n3"),
            "{filtered:?}"
        );
        screen.receive(Ok(response(2000, 300)));
        assert_eq!(shown(&mut screen, &[]), filtered);
        assert!(shown(&mut screen, &[Char(' '), Esc])[6].starts_with("n1 ok 200 "));
        screen.receive(Err("refused".into()));
        assert_eq!(
            shown(&mut screen, &[])[1],
            "no answer, so this data is old: refused"
        );
        assert!(screen.press(Char('q').into()).is_break());
    }
}
