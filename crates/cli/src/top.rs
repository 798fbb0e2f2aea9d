//! `shard-cache top`.
//!
//! - `model`: what the command shows, computed from the cluster's history.
//! - `screen`: the interactive display and its keys.

mod model;
mod screen;

use std::{
    io::{self, IsTerminal as _},
    sync::mpsc::{self, SyncSender},
    thread,
    time::Duration,
};

use clap::Args;
use ratatui::crossterm::event::{self, Event, KeyEventKind};
use shard_cache_client::cluster::HistoryResponse;

use self::{
    model::{COLUMNS, Model},
    screen::Screen,
};
use super::{
    connection::{QueryArguments, block_on},
    exit::{Exit, Failure},
    output::{self, Format},
};
use crate::{
    clock::{Clock as _, SystemClock},
    documents::history::HistoryDocument,
};

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time from the arrival of a response to its display.
const INPUT_TIMEOUT: Duration = Duration::from_millis(100);

/// Show nodes, rates, latency, hot keys and events, and update them every second.
///
/// Keys: left and right select the column to sort by, r reverses the order, / filters, space pauses, and q quits. If the
/// output is not a terminal, the command prints one table. With `-o json`, it prints the history of the last 15 minutes.
#[derive(Debug, Args)]
pub struct TopArguments {
    #[command(flatten)]
    query: QueryArguments,
}

pub fn run(TopArguments { query }: TopArguments) -> Result<Exit, Failure> {
    let first = query.call(async |client| client.cluster_history(0).await)?;
    if query.output.format != Format::Table {
        let document = serde_json::to_value(HistoryDocument::of(&first)).unwrap_or_default();
        output::write_json(query.output.format, &document)?;
        return Ok(Exit::Ok);
    }
    let mut model = Model::default();
    model.add(first);
    if output::stdout_is_terminal() && io::stdin().is_terminal() {
        let shown = show(model, query);
        ratatui::restore();
        shown.map_err(|error| Failure::system("cannot use the terminal", &error))?;
    } else {
        let table = output::table(&COLUMNS, model.rows().into_iter().map(|it| it.texts()));
        output::write_line(&format!(
            "{}\n\n{table}",
            output::printable(&model.sentence())
        ))?;
    }
    Ok(Exit::Ok)
}

/// Runs the interactive display until the user quits.
fn show(model: Model, query: QueryArguments) -> io::Result<()> {
    let (sender, responses) = mpsc::sync_channel(1);
    // A separate thread keeps the keys working while a node does not answer.
    thread::Builder::new().spawn(move || block_on(follow(&query, &sender)))?;
    let (mut terminal, mut screen) = (ratatui::try_init()?, Screen::new(model));
    loop {
        terminal.draw(|frame| screen.draw(frame))?;
        loop {
            if let Ok(response) = responses.try_recv() {
                break screen.receive(response);
            }
            if event::poll(INPUT_TIMEOUT)? {
                match event::read()? {
                    Event::Key(key)
                        if key.kind == KeyEventKind::Press && screen.press(key).is_break() =>
                    {
                        return Ok(());
                    }
                    _ => break,
                }
            }
        }
    }
}

/// Sends what is new in the history once per second, until the receiver is dropped. After a failure, connects to the first
/// reachable endpoint again.
async fn follow(
    query: &QueryArguments,
    sender: &SyncSender<Result<HistoryResponse, String>>,
) -> Result<(), Failure> {
    let (clock, mut connection) = (SystemClock::new(), None);
    loop {
        clock.sleep(REFRESH_INTERVAL).await;
        let request = async {
            let (client, from_millis) = match connection.take() {
                Some(connection) => connection,
                None => (query.connect().await?, 0),
            };
            let response = client.cluster_history(from_millis).await?;
            connection = Some((client, response.until_millis));
            Ok(response)
        };
        if sender
            .send(request.await.map_err(|it: Failure| it.message))
            .is_err()
        {
            return Ok(());
        }
    }
}
