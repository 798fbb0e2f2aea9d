//! `shard-cache backup`: writes all keys to an RDB file.

use std::{
    collections::HashSet,
    fs::{self, File},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use bytesize::ByteSize;
use clap::{Args, ValueEnum};
use serde_json::json;

use super::{
    cluster::{Cluster, unexpected},
    link::{Reply, command},
    signals::Signals,
    tally::{Tally, name_of},
};
use crate::{
    connection::{QueryArguments, block_on},
    exit::{Exit, Failure},
    forms,
    key::DATABASES,
    output,
    rdb::{
        Dialect,
        file::{Caveat, Writer},
    },
};

/// Write all keys of the cluster to an RDB file, which `shard-cache import` and Redis can load.
///
/// The backup is consistent for each key, and not a snapshot of one moment. If a node fails, the command continues at another
/// one. It replaces the file only when the backup is complete. It fails if the cluster is flushed or loses slots meanwhile.
#[derive(Debug, Args)]
pub struct BackupArguments {
    /// The file to write.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The server that must load the file. Default: the oldest one that can hold all data. Exits with 9 if this server cannot
    /// hold the expiries of hash fields.
    #[arg(long = "for", value_name = "SERVER", value_enum, value_parser = forms::keyword::<Target>())]
    target: Option<Target>,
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

/// A file beside the target, which is removed unless it replaces the target.
struct Draft {
    path: PathBuf,
    target: PathBuf,
}

impl Draft {
    fn create(target: &Path) -> io::Result<(Self, File)> {
        // A symbolic link stays, and its target is replaced.
        let target = fs::canonicalize(target).or_else(|_| std::path::absolute(target))?;
        if target.exists() && !target.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut path = target.clone().into_os_string();
        path.push(format!(".{:08x}.partial", std::process::id()));
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&path)?;
        Ok((
            Self {
                path: path.into(),
                target,
            },
            file,
        ))
    }

    fn publish(self, file: &File) -> io::Result<()> {
        if let Ok(old) = self.target.metadata() {
            file.set_permissions(old.permissions())?;
        }
        file.sync_all()?;
        fs::rename(&self.path, &self.target)?;
        self.target
            .parent()
            .map_or(Ok(()), |directory| File::open(directory)?.sync_all())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.path));
    }
}

pub fn backup(arguments: &BackupArguments) -> Result<Exit, Failure> {
    let (name, tally) = (arguments.file.display().to_string(), Tally::new("saved"));
    let unwritable = |error: io::Error| Failure::system(&format!("cannot write {name}"), &error);
    let (bytes, readers) = block_on(async {
        let mut signals = Signals::listen()?;
        let (draft, file) = Draft::create(&arguments.file).map_err(unwritable)?;
        let mut writer =
            Writer::new(file, arguments.target.map(Target::dialect)).map_err(unwritable)?;
        let save = async {
            let cluster = Cluster::connect(&arguments.query).await?;
            cluster.pin_data().await?;
            for database in 0..DATABASES {
                save_database(&cluster, database, &mut writer, &tally).await?;
            }
            cluster.pin_data().await
        };
        let saved: Result<(), Failure> = tokio::select! {
            biased;
            cause = signals.next() => Err(Failure::failed(cause)),
            saved = save => saved,
        };
        saved.map_err(|failure| Failure {
            message: format!("{}; {name} is unchanged", failure.message),
            ..failure
        })?;
        let readers = writer.readers();
        let (file, bytes) = writer.finish().map_err(unwritable)?;
        draft
            .publish(&file)
            .map(|()| (bytes, readers))
            .map_err(unwritable)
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

async fn save_database(
    cluster: &Cluster,
    database: u8,
    writer: &mut Writer<File>,
    tally: &Tally,
) -> Result<(), Failure> {
    let (mut cursor, mut previous) = (Bytes::from("0"), HashSet::new());
    loop {
        let mut keys;
        (cursor, keys) = cluster.scan(database, &cursor).await?;
        // A page can begin with the last keys of the page before it. Redis refuses a file that has a key twice.
        if !keys.is_empty() {
            let repeated =
                std::mem::replace(&mut previous, HashSet::from_iter(keys.iter().cloned()));
            keys.retain(|key| !repeated.contains(key));
        }
        let reads = Vec::from_iter(keys.iter().map(|key| command(&[&b"DUMPEX"[..], key])));
        let save = |index: usize, reply: Reply| match reply.items() {
            [Reply::Text(payload), Reply::Integer(at)] => {
                let added = writer.add(
                    (database, &keys[index]),
                    Some(*at).filter(|it| *it >= 0),
                    payload,
                );
                let key = &keys[index];
                match added
                    .map_err(|error| Failure::failed(format!("cannot write the backup: {error}")))?
                {
                    Some(Caveat::NoFieldExpiries) => tally.skip(
                        database.into(),
                        key,
                        "only the expiries of its fields, which this server lacks",
                    ),
                    Some(Caveat::CrashesNewerServers) => output::warn([format!(
                        "Redis 8.8 and Valkey 9.1 would crash on the stream {}",
                        name_of(database.into(), key)
                    )]),
                    None => {}
                }
                tally.count();
                Ok(())
            }
            _ if reply == Reply::Null => Ok(()),
            _ => Err(unexpected(&reply)),
        };
        cluster.execute(database, &reads, save).await?;
        if cursor == "0" {
            return Ok(());
        }
    }
}
