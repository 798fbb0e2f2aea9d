//! Keeps popular values on all their owners, so that they survive the loss of one.
//!
//! A node reports the access counts of the values that it has served to their other owners. If an owner has already evicted
//! such a value, the node restores it there. `docs/internals/store.md` has the rules.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use tokio::sync::mpsc;

use crate::{
    context::NodeContext,
    coordinator::Coordinator,
    ring::RingMember,
    slot_copy::polling::with_timeout,
    store::{AccessCount, Lacking},
    survey::{Survey, SurveyKind},
    transport::LinkState,
};

/// The pause after a round of reports. In a large cluster, it is `PEER_PAUSE` for each recipient.
const PAUSE: Duration = Duration::from_millis(200);
const PEER_PAUSE: Duration = Duration::from_millis(20);
/// A value that clients keep reading is reported again after this many seconds, because a report can be lost.
const PERIOD_SECONDS: u64 = 30;
/// Maximum number of counts in a round, and in one message. An owner adopts a message in about half a millisecond.
const ROUND_COUNTS_MAX: usize = 32_768;
const MESSAGE_COUNTS_MAX: usize = 2048;
/// Maximum number of values that wait to be restored, and that are restored at a time. Further ones wait for their next report.
const QUEUED_MAX: usize = 16_384;
const RESTORED_MAX: usize = 8;
/// If an owner has dropped even the ghost of a value, the value is restored only from this access count on.
const FORGOTTEN_COUNT_MIN: u8 = 3;

type Restores = mpsc::Sender<(AccessCount, Lacking)>;

/// Runs until the node stops.
pub async fn run(context: NodeContext, coordinator: Arc<Coordinator>) {
    let (restores, queued) = mpsc::channel(QUEUED_MAX);
    join(
        report_all(&context, restores),
        restore_all(&context, &coordinator, queued),
    )
    .await;
}

async fn report_all(context: &NodeContext, restores: Restores) {
    loop {
        let mut reports = Vec::new();
        for (peer, counts) in take_reports(context) {
            reports.push(report(context, peer, counts, &restores));
        }
        let pause = PAUSE.max(PEER_PAUSE * reports.len() as u32);
        join_all(reports).await;
        context.clock.tick(pause).await;
    }
}

async fn restore_all(
    context: &NodeContext,
    coordinator: &Coordinator,
    mut queued: mpsc::Receiver<(AccessCount, Lacking)>,
) {
    let mut batch = Vec::new();
    while queued.recv_many(&mut batch, RESTORED_MAX).await > 0 {
        let mut restores = Vec::new();
        for (count, lacking) in batch.drain(..) {
            restores.extend(
                context
                    .store
                    .key_of(count)
                    .map(|key| coordinator.writes.restore(key, lacking)),
            );
        }
        let restored = join_all(restores).await.into_iter().flatten().count();
        context.metrics.popular_restored.inc_by(restored as u64);
    }
}

/// The counts that are due, by their recipients.
fn take_reports(context: &NodeContext) -> BTreeMap<RingMember, Vec<AccessCount>> {
    let is_on = context.view.borrow().present().nth(1).is_some();
    let period = context.clock.monotonic().as_secs() / PERIOD_SECONDS;
    let (snapshot, mut reports) = (context.map.snapshot.load(), BTreeMap::<_, Vec<_>>::new());
    let counts = context
        .store
        .take_reports(if is_on { ROUND_COUNTS_MAX } else { 0 }, period);
    for count in counts.into_iter().filter(|_| is_on) {
        let owners = snapshot
            .configuration(count.slot())
            .into_iter()
            .flat_map(|it| it.owners());
        for owner in owners.filter(|it| it.node_id != context.own) {
            reports.entry(*owner).or_default().push(count);
        }
    }
    reports.retain(|peer, _| context.transport.reach(peer.node_id) == LinkState::Up);
    reports
}

async fn report(
    context: &NodeContext,
    peer: RingMember,
    counts: Vec<AccessCount>,
    restores: &Restores,
) {
    for counts in counts.chunks(MESSAGE_COUNTS_MAX) {
        let survey = Survey {
            slots: Vec::new(),
            subject: SurveyKind::Popular(counts.to_vec()),
        };
        let answer = async { context.transport.survey(peer, survey).await };
        let Ok(result) = with_timeout(&*context.clock, answer).await else {
            return;
        };
        context.metrics.popular_reported.inc_by(counts.len() as u64);
        for (index, lacking) in result.lacking {
            if let Some(count) = counts.get(index as usize)
                && (lacking == Lacking::Value || count.count >= FORGOTTEN_COUNT_MIN)
                && restores.try_send((*count, lacking)).is_err()
            {
                context.metrics.popular_postponed.inc();
            }
        }
    }
}
