//! Commands for keys: `shard-cache get`, `exists`, `set`, `del`, `add`, `append`, `touch`, `keys` and `flush`.

use clap::Subcommand;
use serde_json::{Value as Json, json};
use shard_cache_client::{Hit, Read, Ttl, Update, Updated, Value};

use super::{
    connection::{ConsistencyArguments, QueryArguments},
    exit::{Exit, Failure},
    keyspace,
    output::{self, Format},
    request::RequestArguments,
    updates::{self, ConditionArguments, TtlArguments},
    values,
};

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Read a key.
    ///
    /// Writes the exact bytes of the value to a pipe or file. On a terminal, and with --explain, control characters are
    /// escaped.
    Get {
        /// The key.
        key: String,
        #[command(flatten)]
        request: RequestArguments,
    },
    /// Check whether a key exists, without reading its value.
    ///
    /// Exits with 3 if it does not exist.
    Exists {
        /// The key.
        key: String,
        #[command(flatten)]
        consistency: ConsistencyArguments,
        #[command(flatten)]
        query: QueryArguments,
    },
    /// Store a value.
    ///
    /// Exits with 3 if a condition is not met. Then nothing changes.
    Set {
        /// The key.
        key: String,
        /// The value, stored as text. `-` reads it from stdin and stores it as bytes.
        #[arg(allow_hyphen_values = true)]
        value: String,
        #[command(flatten)]
        ttl: TtlArguments,
        /// Store the value only if the key is absent.
        #[arg(long, group = "condition")]
        if_absent: bool,
        /// Store the value only if the key exists.
        #[arg(long, group = "condition")]
        if_present: bool,
        #[command(flatten)]
        condition: ConditionArguments,
        #[command(flatten)]
        request: RequestArguments,
    },
    /// Delete a key.
    ///
    /// Exits with 3 if the key was absent or a condition is not met.
    Del {
        /// The key.
        key: String,
        #[command(flatten)]
        condition: ConditionArguments,
        #[command(flatten)]
        request: RequestArguments,
    },
    /// Add to an integer, and print the sum.
    ///
    /// An absent key counts as 0.
    Add {
        /// The key.
        key: String,
        /// The number to add. It may be negative.
        #[arg(allow_negative_numbers = true)]
        number: i64,
        #[command(flatten)]
        request: RequestArguments,
    },
    /// Append to a value, and print its new length in bytes.
    ///
    /// An absent key counts as empty.
    Append {
        /// The key.
        key: String,
        /// The text to append. `-` reads bytes from stdin.
        #[arg(allow_hyphen_values = true)]
        value: String,
        #[command(flatten)]
        request: RequestArguments,
    },
    /// Change the expiry of a key, and keep its value.
    Touch {
        /// The key.
        key: String,
        #[command(flatten)]
        ttl: TtlArguments,
        #[command(flatten)]
        condition: ConditionArguments,
        #[command(flatten)]
        request: RequestArguments,
    },
    /// List the keys that begin with a prefix, one per line, in no particular order.
    Keys {
        /// Prefix of the keys. Default: all keys.
        #[arg(
            default_value = "",
            hide_default_value = true,
            allow_hyphen_values = true
        )]
        prefix: String,
        #[command(flatten)]
        query: QueryArguments,
    },
    /// Remove the keys of database 0 on all nodes.
    ///
    /// The Redis databases 1 to 15 keep their keys. The Redis command FLUSHALL empties all databases.
    Flush {
        /// Confirm the removal.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        query: QueryArguments,
    },
}

pub fn run(command: &KeyCommand) -> Result<Exit, Failure> {
    let stored = |updated: &Updated| format!("OK, stored on {} owners", updated.stored);
    let number = |updated: &Updated| updated.number.unwrap_or_default().to_string();
    match command {
        KeyCommand::Get { key, request } => get(key, request),
        KeyCommand::Exists {
            key,
            consistency,
            query,
        } => {
            let options = consistency.options();
            let has_value = query.call(async |client| client.exists(key, &options).await)?;
            query.output.print(
                if has_value { "yes" } else { "no" },
                &json!({ "key": key, "found": has_value }),
            )?;
            Ok(found(has_value))
        }
        KeyCommand::Set {
            key,
            value,
            ttl,
            if_absent,
            if_present,
            condition,
            request,
        } => {
            let (value, ttl) = (values::of_argument(value)?, ttl.value());
            let update = Update::set(value.clone()).ttl(ttl);
            let update = if *if_absent {
                update.if_absent()
            } else if *if_present {
                update.if_present()
            } else if condition.is_set() {
                condition.apply_to(update)
            } else {
                return set(key, &value, ttl, request);
            };
            updates::execute(request, key, &update, stored)
        }
        KeyCommand::Del {
            key,
            condition,
            request,
        } if condition.is_set() => {
            let update = condition.apply_to(Update::delete());
            updates::execute(request, key, &update, |updated| {
                format!("OK, deleted, tombstone on {} owners", updated.stored)
            })
        }
        KeyCommand::Del { key, request, .. } => delete(key, request),
        KeyCommand::Add {
            key,
            number: summand,
            request,
        } => updates::execute(request, key, &Update::add(*summand), number),
        KeyCommand::Append {
            key,
            value,
            request,
        } => {
            let update = Update::append(values::of_argument(value)?);
            updates::execute(request, key, &update, number)
        }
        KeyCommand::Touch {
            key,
            ttl,
            condition,
            request,
        } => {
            let update = condition.apply_to(Update::touch().ttl(ttl.value()));
            updates::execute(request, key, &update, stored)
        }
        KeyCommand::Keys { prefix, query } => keyspace::keys(prefix, query),
        KeyCommand::Flush { yes, query } => keyspace::flush(*yes, query),
    }
}

fn get(key: &str, request: &RequestArguments) -> Result<Exit, Failure> {
    let (read, explain) = request.execute(
        key,
        async |client, options| client.get(key, options).await,
        async |client, options| client.get_explained(key, options).await,
    )?;
    let is_text = request.query.output.format == Format::Table;
    if is_text {
        print_value(&read, explain.is_some() || output::stdout_is_terminal())?;
    }
    request.show(key, None, || document(key, &read), explain.as_ref())?;
    if is_text && read.degraded {
        output::note("degraded: fewer owners responded than the consistency level requires");
    }
    Ok(found(read.hit.is_some()))
}

fn set(key: &str, value: &Value, ttl: Ttl, request: &RequestArguments) -> Result<Exit, Failure> {
    let (written, explain) = request.execute(
        key,
        async |client, options| client.set(key, value.clone(), ttl, options).await,
        async |client, options| {
            let value = value.clone();
            client.set_explained(key, value, ttl, options).await
        },
    )?;
    let degraded = if written.degraded { ", degraded" } else { "" };
    let line = format!("OK, stored on {} owners{degraded}", written.stored);
    let document = || {
        json!({
            "key": key,
            "stored": written.stored,
            "degraded": written.degraded,
            "version": values::version_document(&written.version),
        })
    };
    request.show(key, Some(line), document, explain.as_ref())?;
    Ok(Exit::Ok)
}

fn delete(key: &str, request: &RequestArguments) -> Result<Exit, Failure> {
    let (deleted, explain) = request.execute(
        key,
        async |client, options| client.delete(key, options).await,
        async |client, options| client.delete_explained(key, options).await,
    )?;
    let what = if deleted.found {
        "deleted"
    } else {
        "was absent"
    };
    let degraded = if deleted.degraded { ", degraded" } else { "" };
    let stored = deleted.stored;
    let line = format!("OK, {what}, tombstone on {stored} owners{degraded}");
    let document = || {
        json!({
            "key": key,
            "found": deleted.found,
            "stored": stored,
            "degraded": deleted.degraded,
            "version": values::version_document(&deleted.version),
        })
    };
    request.show(key, Some(line), document, explain.as_ref())?;
    Ok(found(deleted.found))
}

const fn found(is_found: bool) -> Exit {
    if is_found { Exit::Ok } else { Exit::Absent }
}

fn print_value(read: &Read, is_text: bool) -> Result<(), Failure> {
    match &read.hit {
        None => {
            output::note("key absent");
            Ok(())
        }
        Some(hit) if is_text => output::write_line(&output::printable_bytes(hit.value.as_bytes())),
        Some(hit) => output::write(hit.value.as_bytes()),
    }
}

fn document(key: &str, read: &Read) -> Json {
    let mut document = json!({ "key": key, "found": read.hit.is_some() });
    if let Some(Hit { value, expires_in }) = &read.hit {
        values::describe(value, &mut document);
        document["ttl_seconds"] = (*expires_in).map(|ttl| ttl.as_secs_f64()).into();
    }
    document["version"] = read
        .version
        .as_ref()
        .map_or(Json::Null, values::version_document);
    document["degraded"] = read.degraded.into();
    document
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use shard_cache_client::Version;

    use super::*;

    fn read(value: Value) -> Read {
        let hit = Hit {
            value,
            expires_in: Some(Duration::from_millis(1500)),
        };
        Read {
            hit: Some(hit),
            version: Some(Version::default()),
            degraded: false,
        }
    }

    #[test]
    fn text_is_shown_as_text_and_bytes_as_base64() {
        let text = document("k", &read(Value::from("v")));
        assert_eq!(text["value"], "v");
        assert_eq!(text["ttl_seconds"], 1.5);
        assert_eq!(text["version"]["writer"], "0000000000000000");
        let bytes = document("k", &read(Value::from(vec![0xff])));
        assert_eq!(
            (&bytes["value"], &bytes["value_base64"]),
            (&Json::Null, &Json::from("/w=="))
        );
    }

    #[test]
    fn a_miss_says_found_false() {
        let miss = Read {
            hit: None,
            version: None,
            degraded: true,
        };
        let expected = json!({ "key": "k", "found": false, "version": null, "degraded": true });
        assert_eq!(document("k", &miss), expected);
    }
}
