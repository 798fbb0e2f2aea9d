//! `shard-cache backup`: writes all keys to an RDB file.
//!
//! - `copy`: reads keys into the `spool`, from which the file is written. `draft`: both files while they are incomplete.
//! - `changes`: the keys that change meanwhile. `moment`: copies these again, until the spool shows one moment.

mod changes;
mod copy;
mod draft;
mod moment;
mod spool;

use std::{cell::RefCell, fs::File, io, path::PathBuf, time::Duration};

use bytesize::ByteSize;
use clap::{Args, ValueEnum};
use serde_json::json;

use self::{
    copy::Copier,
    draft::Draft,
    spool::{Record, Spool, unwritable},
};
use super::{
    cluster::Cluster,
    signals::Signals,
    tally::{Tally, name_of},
};
use crate::{
    clock::{Clock as _, SystemClock},
    connection::{QueryArguments, block_on},
    exit::{Exit, Failure},
    forms, output,
    rdb::{
        Dialect,
        file::{Caveat, Writer},
    },
};

/// While the command writes the file, it checks for signals after this many keys.
const UNINTERRUPTED_KEYS: u64 = 10_000;

/// Write all keys of the cluster to an RDB file, which `shard-cache import` and Redis can load.
///
/// The backup shows one moment near its end, and has each transaction whole or not at all. For that, it pauses writes for at
/// most 0.2 s. If a node fails, the command begins again at another one. It replaces the file only when the backup is complete. It fails if the cluster is flushed or loses slots meanwhile.
#[derive(Debug, Args)]
pub struct BackupArguments {
    /// The file to write.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The server that must load the file. Default: the oldest one that can hold all data. Exits with 9 if this server cannot
    /// hold the expiries of hash fields.
    #[arg(long = "for", value_name = "SERVER", value_enum, value_parser = forms::keyword::<Target>())]
    target: Option<Target>,
    /// Do not pause writes. The backup is then consistent only for each key, and can have a part of a transaction.
    #[arg(long)]
    per_key: bool,
    #[command(flatten)]
    query: QueryArguments,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Target {
    /// Also Redis 5.
    #[value(name = "redis-6")]
    Redis6,
    /// Also Redis 7.2, and Valkey 7.2 and 8.
    #[value(name = "redis-7.0", aliases = ["redis-7", "redis-7.2", "valkey-7.2", "valkey-8"])]
    Redis70,
    #[value(name = "redis-7.4")]
    Redis74,
    #[value(name = "redis-8.8")]
    Redis88,
    #[value(name = "valkey-9.1", alias = "valkey")]
    Valkey91,
}

impl Target {
    const fn dialect(self) -> Dialect {
        match self {
            Self::Redis6 => Dialect::Redis6,
            Self::Redis70 => Dialect::Redis70,
            Self::Redis74 => Dialect::Redis74,
            Self::Redis88 => Dialect::Redis88,
            Self::Valkey91 => Dialect::Valkey91,
        }
    }
}

pub fn backup(arguments: &BackupArguments) -> Result<Exit, Failure> {
    let (name, tally) = (arguments.file.display().to_string(), Tally::new("saved"));
    let failed = |error: io::Error| Failure::system(&format!("cannot write {name}"), &error);
    let (bytes, readers) = block_on(async {
        let mut signals = Signals::listen()?;
        let (draft, file) = Draft::create(&arguments.file, "partial").map_err(failed)?;
        let mut writer =
            Writer::new(file, arguments.target.map(Target::dialect)).map_err(failed)?;
        // The spool loses its name at once, so that a killed command does not leave it behind.
        let (_, spool) = Draft::create(&arguments.file, "spool").map_err(failed)?;
        let save = async {
            let copier = Copier {
                cluster: Cluster::connect(&arguments.query).await?,
                spool: RefCell::new(Spool::new(spool)),
                tally: &tally,
            };
            copier.cluster.pin_data().await?;
            match arguments.per_key {
                true => copier.copy_all().await?,
                false => moment::copy(&copier).await?,
            }
            copier.cluster.pin_data().await?;
            write(copier.spool.into_inner(), &mut writer, &tally).await
        };
        let saved: Result<(), Failure> = tokio::select! {
            biased;
            cause = signals.next() => Err(Failure::failed(cause)),
            saved = Box::pin(save) => saved,
        };
        saved.map_err(|failure| Failure {
            message: format!("{}; {name} is unchanged", failure.message),
            ..failure
        })?;
        let readers = writer.readers();
        let (file, bytes) = writer.finish().map_err(failed)?;
        draft
            .publish(&file)
            .map(|()| (bytes, readers))
            .map_err(failed)
    })?;
    let text = format!("{} to {name} ({})", tally.summary(), ByteSize(bytes));
    if arguments.target.is_none() && !readers.ends_with("and Valkey") {
        output::note(&format!(
            "only {readers} load this file. For another server, set --for"
        ));
    }
    arguments.query.output.print(
        &text,
        &json!({ "saved": tally.keys.get(), "file": name, "bytes": bytes, "skipped": tally.skipped.get() }),
    )?;
    Ok(tally.exit())
}

/// Writes the last record of each key.
async fn write(spool: Spool, writer: &mut Writer<File>, tally: &Tally) -> Result<(), Failure> {
    let (mut records, clock) = (spool.into_latest()?, SystemClock::new());
    tally.keys.set(0);
    while let Some(Record {
        database,
        key,
        expires_at,
        payload,
    }) = records.next_value()?
    {
        let added = writer.add((database, &key), expires_at, &payload);
        match added.map_err(unwritable)? {
            Some(Caveat::NoFieldExpiries) => tally.skip(
                database.into(),
                &key,
                "only the expiries of its fields, which this server lacks",
            ),
            Some(Caveat::CrashesNewerServers) => output::warn([format!(
                "Redis 8.8 and Valkey 9.1 would crash on the stream {}",
                name_of(database.into(), &key)
            )]),
            None => {}
        }
        tally.keys.update(|it| it + 1);
        if tally.keys.get().is_multiple_of(UNINTERRUPTED_KEYS) {
            clock.sleep(Duration::from_millis(1)).await;
        }
    }
    Ok(())
}
