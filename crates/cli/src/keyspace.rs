//! `shard-cache keys` and `flush`: commands for all keys of database 0.

use serde_json::{Value as Json, json};
use shard_cache_client::CallOptions;

use super::{
    connection::{QueryArguments, block_on},
    exit::{Exit, Failure},
    output::{self, Format},
};

pub(super) fn keys(prefix: &str, query: &QueryArguments) -> Result<Exit, Failure> {
    let format = query.output.format;
    block_on(async {
        let client = query.connect().await?;
        let mut scan = client.scan(prefix, &CallOptions::default());
        let mut listed = Vec::new();
        while let Some(keys) = scan.next_page().await? {
            match format {
                Format::Table => print(&keys)?,
                Format::Jsonl => {
                    let keys: Json = keys.iter().map(|key| json!({ "key": key })).collect();
                    output::write_json(format, &keys)?;
                }
                Format::Json => listed.extend(keys),
            }
        }
        if format == Format::Json {
            output::write_json(format, &listed.into())?;
        }
        if scan.binary_keys() > 0 {
            let skipped = scan.binary_keys();
            output::note(&format!("skipped {skipped} keys that are not UTF-8 text"));
        }
        Ok(Exit::Ok)
    })
}

/// Prints keys, and escapes control characters on a terminal.
fn print(keys: &[String]) -> Result<(), Failure> {
    let is_terminal = output::stdout_is_terminal();
    let lines = keys.iter().map(|key| {
        if is_terminal {
            output::printable_bytes(key.as_bytes()) + "\n"
        } else {
            format!("{key}\n")
        }
    });
    output::write(lines.collect::<String>().as_bytes())
}

pub(super) fn flush(yes: bool, query: &QueryArguments) -> Result<Exit, Failure> {
    if !yes {
        let error = Failure::new(Exit::Usage, "NOT_CONFIRMED", "nothing was removed");
        return Err(error
            .with_hint("`shard-cache flush --yes` removes the keys of database 0 on all nodes"));
    }
    query.call(async |client| client.flush(&CallOptions::default()).await)?;
    let document = json!({ "flushed": true, "database": 0 });
    query.output.print(
        "OK, database 0 was emptied. To empty the Redis databases 1 to 15 too, use FLUSHALL",
        &document,
    )?;
    Ok(Exit::Ok)
}
