//! Sends requests for one key, and prints the response. With `--explain`, also prints an *explanation*: which owners
//! were asked, what each answered, and how long each stage took.

use clap::Args;
use serde_json::{Value as Json, json};
use shard_cache_client::{CallOptions, Client, ClientError, Explain, Explained};

use super::{
    connection::{ConsistencyArguments, QueryArguments, block_on},
    exit::Failure,
    explain,
    output::{self, Format},
};
use crate::documents::explanation::explanation_document;

/// Options of requests for one key.
#[derive(Debug, Args)]
pub struct RequestArguments {
    #[command(flatten)]
    consistency: ConsistencyArguments,
    /// Also print which owners were asked, what each answered, and how long each stage took.
    #[arg(long)]
    explain: bool,
    #[command(flatten)]
    pub(super) query: QueryArguments,
}

impl RequestArguments {
    /// Sends the request by calling `plain`, or `explained` if `--explain` is set. If a request with `--explain` fails,
    /// prints its explanation before returning the error.
    pub(super) fn execute<T>(
        &self,
        key: &str,
        plain: impl AsyncFnOnce(&Client, &CallOptions) -> Result<T, ClientError>,
        explained: impl AsyncFnOnce(&Client, &CallOptions) -> Explained<T>,
    ) -> Result<(T, Option<Explain>), Failure> {
        let options = self.consistency.options();
        let Explained { outcome, explain } = block_on(async {
            let client = self.query.connect().await?;
            if self.explain {
                return Ok(explained(&client, &options).await);
            }
            let outcome = plain(&client, &options).await;
            Ok(Explained {
                outcome,
                explain: None,
            })
        })?;
        match outcome {
            Ok(response) => Ok((response, explain)),
            Err(error) => {
                if explain.is_some() {
                    self.show(key, None, || json!({ "key": key }), explain.as_ref())?;
                }
                Err(error.into())
            }
        }
    }

    /// Prints a result with its explanation: `line` as text, or `document` as JSON.
    pub(super) fn show(
        &self,
        key: &str,
        line: Option<String>,
        document: impl FnOnce() -> Json,
        explain: Option<&Explain>,
    ) -> Result<(), Failure> {
        match self.query.output.format {
            Format::Table => {
                let explained = explain.map(|explain| explain::render(key, explain));
                let mut lines = line.into_iter().chain(explained);
                lines.try_for_each(|line| output::write_line(&line))
            }
            format @ (Format::Json | Format::Jsonl) => {
                let mut document = document();
                if let Some(explain) = explain {
                    document["explain"] = explanation_document(explain);
                }
                output::write_json(format, &document)
            }
        }
    }
}
