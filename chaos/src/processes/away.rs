//! Pauses a node for minutes, while clients delete and overwrite values at the other nodes, and some values expire.
//! Afterwards the node must catch up without serving expired values or slowing down other requests.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt as _, future, stream};
use rustix::process::Signal;
use shard_cache_client::{CallOptions, Client, Consistency, Hit, Ttl, Value};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{
    context::{OVERFLOWING_HINT_BYTES, SLOTS, ScenarioContext},
    digests::{self, Digests},
};
use crate::{
    history::{ValueId, value_id},
    nodes::sample::{NodeSample, samples},
    session::connect,
};

/// Index of the paused node.
const AWAY: usize = 2;
/// `FIRST_LIVES` values with a time to live are written before the pause. During the pause, another one is written
/// every `LIFE_PAUSE`.
const FIRST_LIVES: u64 = 300;
const LIFE_PAUSE: Duration = Duration::from_millis(100);
/// Number of different times to live that the written values have: 2 s, 3 s and so on.
const LIVES_SPREAD: u64 = 40;
/// Maximum time for which a value may be served after its expiry.
const EXPIRY_MARGIN: Duration = Duration::from_millis(500);
/// Number of concurrent reads that check whether the node has caught up.
const READERS: usize = 8;
/// Maximum time after the pause until the node has all acknowledged writes, if other nodes dropped hints for it.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);
/// Maximum time after the pause until the node has all acknowledged writes, if no hints were dropped.
const CATCH_UP_BY_HINTS: Duration = Duration::from_secs(15);
/// Default limit for the hints that a node keeps for one other node, in bytes.
const HINT_BYTES_MAX: f64 = 64.0 * 1024.0 * 1024.0;
/// Limit on a node's resident memory in bytes. The stored data needs far less, so a node exceeds the limit only if
/// hints or other overhead take too much memory.
const RESIDENT_MAX: f64 = 256.0 * 1024.0 * 1024.0;
const GIVE_UP: Duration = Duration::from_secs(180);
/// Minimum time for which latency is measured after the pause. The measurement continues while hints are pending.
const WATCH_MIN: Duration = Duration::from_secs(5);
/// Maximum ratio of the p99 latency while the node catches up to the p99 latency before the pause.
const SLOWER_MAX: f64 = 2.0;

/// Keys with a time to live, each with the time after which no node may serve its value.
type Lives = Vec<(String, Instant)>;

/// Pauses one of three nodes with SIGSTOP for minutes, and resumes it. `hints_kept` is whether the other nodes are
/// expected to keep all hints for this node, without reaching their size limit.
pub(super) async fn away(
    context: &mut ScenarioContext<'_>,
    hints_kept: bool,
) -> anyhow::Result<()> {
    let fault = format!("{} is away", context.nodes.node(AWAY).name);
    let clients = clients(context).await?;
    let mut lives = Lives::new();
    for number in 0..FIRST_LIVES {
        live(&clients[0], &mut lives, number).await;
    }
    let quiet = (0, context.recorder.now_us());
    context.begin(&fault);
    context.nodes.node(AWAY).signal(Signal::STOP)?;
    let gone_us = context.recorder.now_us();
    let hints = go_on(context, &clients, &mut lives).await?;
    context.nodes.node(AWAY).signal(Signal::CONT)?;
    context.end(&fault);
    let (back, back_us) = (Instant::now(), context.recorder.now_us());
    let indices = 0..=AWAY;
    let looked_at = indices.map(|index| context.nodes.node(index).addresses.http);
    let digests = digests::follow(looked_at.collect(), SLOTS, GIVE_UP);
    let digests = AbortOnDropHandle::new(tokio::spawn(digests));
    let late = served_late(&clients[AWAY], &lives).await;
    // Ends the latency measurement before `catch_up`, whose many reads would distort it.
    let paid = until_paid(context, back).await?;
    let meanwhile = (back_us, context.recorder.now_us());
    let count = context.recorder.last_written(gone_us, back_us).len();
    let written = || context.recorder.last_written(gone_us, back_us);
    let caught_up = catch_up(&clients[AWAY], written).await;
    let took = back.elapsed();
    let late = late + served_late(&clients[AWAY], &lives).await;

    let (most, room) = if hints_kept {
        (CATCH_UP_BY_HINTS, HINT_BYTES_MAX)
    } else {
        (CATCH_UP_MAX, f64::from(OVERFLOWING_HINT_BYTES))
    };
    context.check(
        caught_up == 0 && took <= most,
        format!(
            "{count} keys written during the pause, {caught_up} of them missing at the node {took:.1?} after the \
             pause, the limit is {most:?}; hints were pending until {paid:.1?} after it"
        ),
    );
    check_digests(context, &digests.await??, most);
    let lives = lives.len();
    context.check(
        late == 0,
        format!("{late} of {lives} values served more than {EXPIRY_MARGIN:?} after their expiry"),
    );
    check_hints(context, &hints, hints_kept, room);
    check_pace(context, quiet, meanwhile);
    context.settled(&fault).await
}

fn check_digests(context: &mut ScenarioContext<'_>, found: &Digests, most: Duration) {
    let Digests {
        differing,
        last,
        compared,
        agree,
    } = found;
    context.check(
        *agree && *last <= most,
        format!(
            "digests of {differing} slots differed; the last difference was seen {last:.1?} after the pause ended \
             (allowed: {most:?}); each node then made {compared} comparisons without a difference"
        ),
    );
}

fn check_hints(context: &mut ScenarioContext<'_>, hints: &HintUsage, hints_kept: bool, room: f64) {
    let HintUsage {
        most,
        dropped,
        resident,
    } = hints;
    context.check(
        (*dropped == 0.0) == hints_kept && *most <= room && *resident <= RESIDENT_MAX,
        format!(
            "at most {most:.0} bytes of hints at one node, the limit is {room:.0}; {dropped:.0} hints dropped; at most \
             {resident:.0} bytes resident at one node, the limit is {RESIDENT_MAX:.0}"
        ),
    );
}

/// Compares the latency while the node catches up (`meanwhile`) with the latency before the pause (`quiet`). Both
/// intervals are in microseconds since the start of the run.
fn check_pace(context: &mut ScenarioContext<'_>, quiet: (u64, u64), meanwhile: (u64, u64)) {
    let [before, during] =
        [quiet, meanwhile].map(|(from, to)| context.recorder.p99_ms(from, to).unwrap_or_default());
    let ratio = during / before;
    context.check(
        ratio <= SLOWER_MAX,
        format!(
            "p99 latency {during:.2} ms while the node caught up, {before:.2} ms before the pause: a factor of \
             {ratio:.2}, the limit is {SLOWER_MAX}"
        ),
    );
}

async fn clients(context: &ScenarioContext<'_>) -> anyhow::Result<Vec<Client>> {
    let mut clients = Vec::new();
    for address in context.nodes.addresses() {
        clients.push(connect(&address, context.arguments.timeout).await?);
    }
    Ok(clients)
}

async fn live(client: &Client, lives: &mut Lives, number: u64) {
    let key = format!("life-{number}");
    let life = Duration::from_secs(2 + number % LIVES_SPREAD);
    let value = Value::from(key.as_str());
    let options = CallOptions::default();
    let set = client.set(&key, value, Ttl::After(life), &options).await;
    if set.is_ok() {
        let until = Instant::now() + life + EXPIRY_MARGIN;
        lives.push((key, until));
    }
}

/// The hints that other nodes keep for the paused node.
struct HintUsage {
    /// Maximum bytes of hints at one node.
    most: f64,
    dropped: f64,
    /// Maximum resident memory of one node, in bytes.
    resident: f64,
}

/// Polls the nodes that are not paused.
async fn others(context: &ScenarioContext<'_>) -> anyhow::Result<Vec<NodeSample>> {
    samples((0..AWAY).map(|index| context.nodes.node(index).addresses.http)).await
}

/// Writes expiring values and observes the hints for the duration of the pause.
async fn go_on(
    context: &ScenarioContext<'_>,
    clients: &[Client],
    lives: &mut Lives,
) -> anyhow::Result<HintUsage> {
    let until = Instant::now() + context.arguments.away_for;
    let mut hints = HintUsage {
        most: 0.0,
        dropped: 0.0,
        resident: 0.0,
    };
    let mut number = FIRST_LIVES;
    while Instant::now() < until {
        live(&clients[(number % 2) as usize], lives, number).await;
        number += 1;
        sleep(LIFE_PAUSE).await;
        if number.is_multiple_of(10) {
            hints.dropped = 0.0;
            for seen in others(context).await? {
                let bytes = seen.sum("shardcache_hints_pending_bytes")?;
                hints.most = hints.most.max(bytes);
                let resident = seen.sum("process_resident_memory_bytes")?;
                hints.resident = hints.resident.max(resident);
                hints.dropped +=
                    seen.sum_of("shardcache_hints_dropped_total", "reason", "overflow")?;
            }
        }
    }
    Ok(hints)
}

/// Number of expired values that the node still serves, from its own store or as coordinator.
async fn served_late(client: &Client, lives: &[(String, Instant)]) -> usize {
    let now = Instant::now();
    let mut late = 0;
    for (key, _) in lives.iter().filter(|(_, until)| *until < now) {
        for consistency in [Consistency::One, Consistency::Quorum] {
            let options = CallOptions {
                consistency,
                ..CallOptions::default()
            };
            let read = client.get(key, &options).await;
            late += usize::from(read.is_ok_and(|read| read.hit.is_some()));
        }
    }
    late
}

/// Polls the resumed node until it has all values that `written` returns, which are those written during the pause.
///
/// Skips keys that clients change again after the pause. Returns how many keys the node still lacks when the polling
/// ends, at the latest after `GIVE_UP`.
async fn catch_up(
    client: &Client,
    written: impl Fn() -> BTreeMap<String, Option<ValueId>>,
) -> usize {
    let mut lacking: Vec<(String, Option<ValueId>)> = written().into_iter().collect();
    let options = CallOptions {
        consistency: Consistency::One,
        ..CallOptions::default()
    };
    let begun = Instant::now();
    while !lacking.is_empty() && begun.elapsed() < GIVE_UP {
        let lacks = async |(key, value): (String, Option<ValueId>)| {
            let id = |hit: Hit| value_id(&String::from_utf8_lossy(hit.value.as_bytes()));
            let read = client.get(&key, &options).await;
            let has_value = read.is_ok_and(|read| read.hit.map(id) == value);
            (!has_value).then_some((key, value))
        };
        let reads = stream::iter(lacking).map(lacks).buffer_unordered(READERS);
        lacking = reads.filter_map(future::ready).collect().await;
        let unchanged = written();
        lacking.retain(|(key, _)| unchanged.contains_key(key));
        sleep(Duration::from_millis(100)).await;
    }
    lacking.len()
}

/// Waits until no hints are pending and at least `WATCH_MIN` has passed since `back`, the end of the pause. Returns how
/// long hints were pending after the pause.
async fn until_paid(context: &ScenarioContext<'_>, back: Instant) -> anyhow::Result<Duration> {
    let mut paid = None;
    while back.elapsed() < GIVE_UP && (paid.is_none() || back.elapsed() < WATCH_MIN) {
        let seen = others(context).await?;
        let pending = seen.iter().map(|it| it.sum("shardcache_hints_pending"));
        let pending = pending.sum::<anyhow::Result<f64>>()?;
        if pending == 0.0 {
            paid.get_or_insert_with(|| back.elapsed());
        }
        sleep(Duration::from_millis(200)).await;
    }
    Ok(paid.unwrap_or_else(|| back.elapsed()))
}
