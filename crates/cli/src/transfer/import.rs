//! `shard-cache import`: checks the sources and the room, copies the keys, and verifies them.

use std::cell::Cell;

use clap::Args;
use futures_util::{StreamExt as _, stream};
use serde_json::json;

use super::{
    cluster::Cluster,
    follow::{Extras, follow},
    importer::{Importer, Mode},
    room::Need,
    source::{Location, Scan, Server, Snapshot, SourceArguments},
    tally::Tally,
};
use crate::{
    connection::{QueryArguments, block_on},
    exit::{Exit, Failure},
    output,
};

/// An import fails if the source has changed its servers or moved slots during this many scans.
const SCANS_MAX: usize = 5;

/// Copy all keys from a running Redis or Valkey, or from RDB files, into the cluster.
///
/// Keys keep their databases and expiries, and replace existing keys of the same name. Exits with 0 only if the cluster has
/// every key afterwards, and with 9 if keys were skipped, such as those of module types. The command is safe to repeat.
#[derive(Debug, Args)]
pub struct ImportArguments {
    /// RDB files, which may be compressed with gzip; `-` for stdin; or URLs such as redis://user:password@host:6379. Use
    /// rediss:// for TLS, unix:///path for a socket, and redis+sentinel://host:26379/NAME for Sentinel. End the URL with /3 to
    /// copy only database 3. Of a Redis Cluster, name any node.
    #[arg(value_name = "FILE|URL", required = true)]
    sources: Vec<String>,
    /// After the copy, apply the changes of the server until Ctrl-C or SIGTERM. Exits with 0 if the cluster then has all of them.
    #[arg(long)]
    follow: bool,
    /// With --follow, delete the keys that the cluster has at the start and the source lacks.
    #[arg(long, requires = "follow")]
    delete_extra: bool,
    /// Begin even if the keys seem not to fit. The import still fails if the cluster evicts any of them.
    #[arg(long)]
    skip_room_check: bool,
    #[command(flatten)]
    access: SourceArguments,
    #[command(flatten)]
    query: QueryArguments,
}

enum Source {
    Server(Box<Server>),
    Snapshot(Snapshot),
}

pub fn import(arguments: &ImportArguments) -> Result<Exit, Failure> {
    let locations: Vec<_> = arguments
        .sources
        .iter()
        .map(|it| Location::parse(it))
        .collect::<Result<_, _>>()?;
    if arguments.follow && !matches!(locations[..], [Location::Server(_)]) {
        return Err(Failure::new(
            Exit::Usage,
            "INVALID_ARGUMENT",
            "--follow needs the URL of one server or cluster",
        )
        .with_hint("for several sources, run one command for each"));
    }
    let mut tally = Tally::new("imported");
    tally.shows_progress = !arguments.follow;
    let changes =
        block_on(run(arguments, locations, &tally)).map_err(|failure| match tally.keys.get() {
            0 => failure,
            _ => Failure {
                message: format!("{} ({} before that)", failure.message, tally.summary()),
                ..failure
            },
        })?;
    let mut document = json!({
        "imported": tally.keys.get(),
        "expired": tally.expired.get(),
        "skipped": tally.skipped.get(),
        "skipped_keys": *tally.listed.borrow(),
    });
    let mut text = tally.summary();
    if let Some(changes) = changes {
        document["changes"] = changes.into();
        text += &format!(", and applied {changes} changes");
        if tally.skipped.get() == 0 {
            text += ". Start your programs at the cluster now";
        }
    }
    arguments.query.output.print(&text, &document)?;
    Ok(tally.exit())
}

/// With `--follow`, returns the number of changes.
async fn run(
    arguments: &ImportArguments,
    locations: Vec<Location>,
    tally: &Tally,
) -> Result<Option<u64>, Failure> {
    let (query, mut need, mut sources) = (&arguments.query, Need::default(), Vec::new());
    for location in locations {
        sources.push(match location {
            Location::File(path) => {
                Source::Snapshot(Snapshot::check(path, &mut need, tally.now_millis())?)
            }
            Location::Server(url) => {
                let mut server = Server::connect(*url, &arguments.access, query.timeout).await?;
                server.estimate(&mut need).await?;
                Source::Server(Box::new(server))
            }
        });
    }
    let mut cluster = Cluster::connect(query).await?;
    cluster.has_deadlines = true;
    let importer = Importer {
        cluster,
        owned: Default::default(),
        endangered: Default::default(),
        tally,
        ledger: Default::default(),
        mode: Cell::new(Mode::Copy),
    };
    if !arguments.skip_room_check {
        // A port for Redis clients only has no status.
        match async { Ok::<_, Failure>(query.connect().await?.cluster_status().await?) }.await {
            Ok(status) => need.check(&importer.cluster, &status).await?,
            Err(failure) => output::warn([format!(
                "cannot check whether the keys fit: {}",
                failure.message
            )]),
        }
    }
    for source in sources {
        importer.mode.set(Mode::Copy);
        match source {
            Source::Server(server) if arguments.follow => {
                let extras = if arguments.delete_extra {
                    Extras::Delete
                } else {
                    Extras::Keep
                };
                return Box::pin(follow(&importer, *server, query, extras))
                    .await
                    .map(Some);
            }
            Source::Server(mut server) => copy_server(&importer, &mut server).await?,
            Source::Snapshot(snapshot) => {
                importer
                    .copy(stream::iter(snapshot.keys()?).boxed_local())
                    .await?
            }
        }
        importer.cluster.await_abandoned().await;
    }
    importer.verify().await.map(|()| None)
}

/// A scan can miss keys while the source changes its servers or moves slots. It is then repeated, until one is undisturbed or
/// finds no further key.
async fn copy_server(importer: &Importer<'_>, server: &mut Server) -> Result<(), Failure> {
    let first = importer.ledger.borrow().bytes;
    for _ in 0..SCANS_MAX {
        importer.cluster.await_abandoned().await;
        server.await_replication().await?;
        let (mut scan, before) = (Scan::begin(server).await?, importer.tally.keys.get());
        importer.copy(scan.keys(server, usize::MAX)).await?;
        let has_found_none = importer.mode.replace(Mode::CopyAgain) == Mode::CopyAgain
            && importer.tally.keys.get() == before;
        let was_undisturbed = scan.was_undisturbed(server).await?;
        importer.audit(server, first, |_| false).await?;
        if was_undisturbed || has_found_none && scan.has_seen_all_shards() {
            return Ok(());
        }
        output::note(
            "the source has reconnected, changed its servers or moved slots, so it is read again",
        );
    }
    Err(Failure::failed(format!("the source has changed its servers or moved slots during {SCANS_MAX} scans, so keys may be missing"))
        .with_hint("repeat the import when that has ended, or use --follow"))
}
