//! `shard-cache import`: writes the keys of a source in batches.

use std::path::PathBuf;

use clap::Args;
use futures_util::{TryStreamExt as _, stream};
use serde_json::json;

use super::{
    cluster::{Cluster, is_transient, refusal},
    link::Reply,
    server::{Server, SourceArguments},
    snapshot::Snapshot,
    tally::Tally,
    url::Url,
    writes::{Found, Import, WHOLE_BYTES_MAX},
};
use crate::{
    connection::{QueryArguments, block_on},
    exit::{Exit, Failure},
    key::Database,
};

const BATCH_KEYS: usize = 1000;
const BATCH_BYTES: usize = 2 << 20;
const CONCURRENT_BATCHES: usize = 4;
/// The parts of a large key are sent in pipelines of about this size, because a node executes a pipeline as one update.
const PIPELINED_BYTES: usize = 256 << 10;

/// Copy all keys from a running Redis or Valkey, or from an RDB file, into the cluster.
///
/// Keys keep their databases and expiries, and replace existing keys of the same name. Exits with 9 if keys were skipped, such
/// as those of module types. The command is safe to repeat.
#[derive(Debug, Args)]
pub struct ImportArguments {
    /// An RDB file, or a URL such as redis://user:password@host:6379. Use rediss:// for TLS. End the URL with /3 to copy only
    /// database 3. Of a Redis Cluster, name any node.
    #[arg(value_name = "FILE|URL")]
    source: String,
    #[command(flatten)]
    access: SourceArguments,
    #[command(flatten)]
    query: QueryArguments,
}

enum Source {
    Server(Box<Server>),
    Snapshot(Snapshot),
}

/// Divides the keys of a source into batches. A batch has one database, and a large key is a batch of its own.
struct Batches<'a> {
    source: Source,
    tally: &'a Tally,
    /// The first key of the next batch.
    held: Option<Import>,
}

impl Batches<'_> {
    async fn next_key(&mut self) -> Result<Option<Import>, Failure> {
        loop {
            let found = match &mut self.source {
                Source::Server(server) => server.next_key(self.tally).await?,
                Source::Snapshot(snapshot) => snapshot.next_key(self.tally)?,
            };
            let Some(Found {
                database,
                key,
                expires_at,
                body,
            }) = found
            else {
                return Ok(None);
            };
            let has_expired = expires_at.is_some_and(|at| at <= self.tally.now_millis());
            match (
                body,
                u8::try_from(database)
                    .ok()
                    .filter(|it| Database::new(*it).is_some()),
            ) {
                (Ok(Some(body)), Some(database)) if !has_expired => {
                    return Ok(Some(Import {
                        database,
                        key,
                        expires_at,
                        body,
                    }));
                }
                (Err(reason), _) if !has_expired => self.tally.skip(database, &key, &reason),
                (Ok(Some(_)), None) if !has_expired => {
                    self.tally
                        .skip(database, &key, "the cluster has only the databases 0 to 15")
                }
                _ => self.tally.expired.update(|it| it + 1),
            }
        }
    }

    async fn next_batch(&mut self) -> Result<Vec<Import>, Failure> {
        let mut batch = Vec::from_iter(self.held.take());
        let mut bytes = batch.iter().map(Import::size).sum::<usize>();
        while batch.len() < BATCH_KEYS
            && bytes < BATCH_BYTES
            && let Some(next) = self.next_key().await?
        {
            if batch
                .first()
                .is_some_and(|first| first.database != next.database || next.size() > BATCH_BYTES)
            {
                self.held = Some(next);
                break;
            }
            bytes += next.size();
            batch.push(next);
        }
        Ok(batch)
    }
}

pub fn import(arguments: &ImportArguments) -> Result<Exit, Failure> {
    let url = Url::parse(&arguments.source).transpose();
    let url = url.map_err(|error| {
        Failure::new(Exit::Usage, "INVALID_URL", format!("invalid URL: {error}"))
    })?;
    let tally = Tally::new("imported");
    let copied = block_on(async {
        let source = match url {
            Some(url) => Source::Server(Box::new(
                Server::connect(url, &arguments.access, arguments.query.timeout).await?,
            )),
            None => Source::Snapshot(Snapshot::open(PathBuf::from(&arguments.source))?),
        };
        let cluster = Cluster::connect(&arguments.query).await?;
        let batches = stream::try_unfold(
            Batches {
                source,
                tally: &tally,
                held: None,
            },
            async |mut batches| {
                let batch = batches.next_batch().await?;
                Ok((!batch.is_empty()).then_some((batch, batches)))
            },
        );
        batches
            .try_for_each_concurrent(CONCURRENT_BATCHES, |batch| store(&cluster, batch, &tally))
            .await
    });
    copied.map_err(|failure| match tally.keys.get() {
        0 => failure,
        _ => Failure {
            message: format!("{} ({} before that)", failure.message, tally.summary()),
            ..failure
        },
    })?;
    let document = json!({
        "imported": tally.keys.get(),
        "expired": tally.expired.get(),
        "skipped": tally.skipped.get(),
        "skipped_keys": *tally.listed.borrow(),
    });
    arguments.query.output.print(&tally.summary(), &document)?;
    Ok(if tally.skipped.get() == 0 {
        Exit::Ok
    } else {
        Exit::Skipped
    })
}

/// Counts a key, given the error of its command.
fn conclude(import: &Import, error: Option<&str>, tally: &Tally) -> Result<(), Failure> {
    match error {
        None => tally.count(),
        Some(error) if error.contains("upgrade it first") => return Err(refusal(error)),
        Some(error)
            if ["NOAUTH", "OOM", "ERR unknown"]
                .iter()
                .any(|it| error.starts_with(it)) =>
        {
            return Err(refusal(error));
        }
        Some(error) => tally.skip(import.database.into(), &import.key, error),
    }
    Ok(())
}

async fn store(cluster: &Cluster, mut batch: Vec<Import>, tally: &Tally) -> Result<(), Failure> {
    if let [large] = &batch[..]
        && let Some(parts) = (large.size() > WHOLE_BYTES_MAX)
            .then(|| large.parts())
            .flatten()
    {
        return store_in_parts(cluster, large, &parts, tally).await;
    }
    // A node executes a run of one command concurrently.
    batch.sort_by_cached_key(|it| it.plain_string().is_none());
    let commands = Vec::from_iter(batch.iter().map(Import::whole));
    let handle = |index: usize, reply| match reply {
        Reply::Error(error) => conclude(&batch[index], Some(&error), tally),
        _ => conclude(&batch[index], None, tally),
    };
    cluster.execute(batch[0].database, &commands, handle).await
}

/// After a transient error, begins again. If the key is skipped, deletes the parts that have arrived.
async fn store_in_parts(
    cluster: &Cluster,
    import: &Import,
    parts: &[Vec<u8>],
    tally: &Tally,
) -> Result<(), Failure> {
    const ATTEMPTS_MAX: usize = 10;
    let (mut retries, mut attempts) = (cluster.retries(), 0);
    let error = loop {
        attempts += 1;
        match send_in_order(cluster, import.database, parts).await? {
            Err((error, true)) => {
                if attempts < ATTEMPTS_MAX {
                    retries = cluster.retries();
                }
                retries.pause(&error).await?;
            }
            result => break result.err().map(|(error, _)| error),
        }
    };
    if error.is_some() {
        cluster
            .execute(import.database, &[import.on_key("DEL", [])], |_, _| Ok(()))
            .await?;
    }
    conclude(import, error.as_deref(), tally)
}

/// The inner error is the first one of a command or the connection, and whether it is transient.
async fn send_in_order(
    cluster: &Cluster,
    database: u8,
    mut commands: &[Vec<u8>],
) -> Result<Result<(), (String, bool)>, Failure> {
    while !commands.is_empty() {
        let mut bytes = 0;
        let fits = |it: &&Vec<u8>| {
            bytes += it.len();
            bytes - it.len() < PIPELINED_BYTES
        };
        let some = Vec::from_iter(
            commands
                .iter()
                .take(BATCH_KEYS)
                .take_while(fits)
                .map(Vec::as_slice),
        );
        let mut first_error = None;
        let sent = cluster.attempt(database, &some, |_, reply| {
            if let Reply::Error(error) = reply {
                first_error.get_or_insert((error.clone(), is_transient(&error)));
            }
            Ok(())
        });
        let failed = sent.await?.err().map(|error| (error, true));
        if let Some(error) = first_error.or(failed) {
            return Ok(Err(error));
        }
        commands = &commands[some.len()..];
    }
    Ok(Ok(()))
}
