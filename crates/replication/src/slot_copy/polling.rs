//! Asks peers about the state of *unsettled* slots, in which an owner may still lack acknowledged writes. A *question*
//! asks one peer about one slot. [`rounds`](super::rounds) sends questions in periodic *rounds*. If an owner rejects a
//! request because it is in another configuration of the slot, [`SlotPoller::follow_stale`] asks about this slot
//! without waiting for the next round.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use shard_cache_membership::record::Phase;

use super::slots::Slots;
use crate::{
    clock::Clock,
    context::NodeContext,
    key::Slot,
    ring::{
        RingMember,
        table::{Question, Reply},
    },
    slot_set::SlotSet,
    transport::{CallError, LinkState},
};

/// Shortest and longest pause between two rounds of questions while slots are unsettled.
pub(super) const ROUND_PAUSE_MIN: Duration = Duration::from_millis(10);
pub(super) const ROUND_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Each question in a round adds this much to the pause after the round. This is several times the CPU time that a
/// question costs the two nodes, so polling uses only a small share of the CPU.
const QUESTION_PAUSE: Duration = Duration::from_micros(10);
/// The pause after a round is at least this long for each call to a peer, up to a total of `CALLS_PAUSE_MAX`.
const CALL_PAUSE: Duration = Duration::from_millis(2);
const CALLS_PAUSE_MAX: Duration = Duration::from_millis(100);
/// Each slot that is asked about repeatedly without news adds this much to the pause, up to `REPEATS_PAUSE_MAX`. Copies can
/// take minutes, and all nodes would otherwise poll at full speed meanwhile. A slot whose interval is stretched counts
/// several times.
const REPEAT_PAUSE: Duration = Duration::from_micros(200);
const REPEATS_PAUSE_MAX: Duration = Duration::from_millis(250);
/// Lets requests run between the steps in which replies are applied or slots move.
pub(super) const STEP_PAUSE: Duration = Duration::from_millis(1);
/// How long a peer may take to reply. After that, the call fails.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks peers about the slots of this node. Clones share its state.
#[derive(Clone)]
pub struct SlotPoller {
    pub context: NodeContext,
    pub slots: Arc<Slots>,
}

/// What was sent to peers.
#[derive(Default)]
struct Effort {
    questions: u32,
    calls: u32,
}

/// The pause after a round with this number of questions.
fn pause_after(questions: u32) -> Duration {
    (QUESTION_PAUSE * questions).clamp(ROUND_PAUSE_MIN, ROUND_PAUSE_MAX)
}

impl SlotPoller {
    /// If an owner rejects a request because it is in another configuration (numbered owner list) of the slot, asks the
    /// peers about this slot at once.
    ///
    /// Runs for the lifetime of the node. Slot handoff then copies the data that this node lacks.
    pub async fn follow_stale(self) {
        loop {
            self.context.map.stale.marked.notified().await;
            let (mut effort, mut peers) = (Effort::default(), self.peers());
            let before = {
                let mut table = self.slots.table();
                let stale = self.context.map.stale.take();
                stale.iter().for_each(|slot| table.recheck(slot));
                table.changes()
            };
            loop {
                let batch = self.slots.table().recheck_questions(&peers);
                if batch.slots.is_empty() {
                    break;
                }
                self.ask_all(batch.questions, &mut peers, &mut effort).await;
                self.slots.table().finish_rechecks(&batch.slots);
                self.note_stalls(Some(&batch.slots));
            }
            if self.slots.table().changes() != before {
                self.slots.has_news.notify_one();
            }
            self.context
                .clock
                .sleep(pause_after(effort.questions))
                .await;
        }
    }

    /// Asks peers about all slots that are due in this round, in batches, and applies the replies. An unsettled slot is
    /// due in every round while its state changes, and less often otherwise. Returns the shortest pause before the next
    /// round.
    pub(super) async fn query_all(&self, mut peers: Vec<RingMember>) -> Duration {
        let (mut effort, mut from, mut repeats) = (Effort::default(), Slot(0), 0);
        let before = self.slots.table().changes();
        loop {
            let batch = self.slots.table().round_questions(from, &peers);
            let Some(last) = batch.slots.iter().last() else {
                break;
            };
            repeats += batch.repeats;
            self.ask_all(batch.questions, &mut peers, &mut effort).await;
            match last.0.checked_add(1) {
                Some(next) if !peers.is_empty() => from = Slot(next),
                Some(_) | None => break,
            }
        }
        let table = self.slots.table();
        let news = u32::try_from(table.changes() - before).unwrap_or(u32::MAX);
        let in_vain = repeats.saturating_sub(news) << table.stretch_log2();
        let for_repeats = (REPEAT_PAUSE * in_vain).min(REPEATS_PAUSE_MAX);
        let for_calls = (CALL_PAUSE * effort.calls).min(CALLS_PAUSE_MAX);
        pause_after(effort.questions)
            .max(for_calls)
            .max(for_repeats)
    }

    /// Sends each peer its questions, applies the replies, and queues the slots that differ. Removes peers that do not
    /// reply from `peers`.
    async fn ask_all(
        &self,
        asks: BTreeMap<RingMember, Vec<Question>>,
        peers: &mut Vec<RingMember>,
        effort: &mut Effort,
    ) {
        let questions: usize = asks.values().map(Vec::len).sum();
        effort.questions += u32::try_from(questions).unwrap_or(u32::MAX);
        effort.calls += u32::try_from(asks.len()).unwrap_or(u32::MAX);
        let is_awaited = asks.values().flatten().any(|it| it.is_awaited);
        let asks = asks.into_iter();
        let asked = join_all(asks.map(|(peer, questions)| self.ask(peer, questions))).await;
        // A peer that did not reply is not asked again in this round, because another timeout would only delay the
        // round.
        peers.retain(|peer| !asked.contains(&(*peer, None)));
        let replies: Vec<_> = asked
            .into_iter()
            .filter_map(|(peer, replies)| Some((peer, replies?)))
            .filter(|(_, replies)| !replies.is_empty())
            .collect();
        for (index, replies) in self.slots.steps(replies).iter().enumerate() {
            if index > 0 {
                self.context.clock.sleep(STEP_PAUSE).await;
            }
            let take = || self.slots.take(replies);
            self.context.cpu_share.run(is_awaited, take).await;
        }
    }

    /// Peers that are alive or suspect, and to which this node has a working connection. Empty while the node recovers,
    /// because the states of peers must not replace those in its log.
    pub(super) fn peers(&self) -> Vec<RingMember> {
        if self.context.wal.is_recovering() {
            return Vec::new();
        }
        let view = self.context.view.borrow();
        let others = view.present().filter(|member| member.node_id != view.own);
        others
            .filter(|member| self.context.transport.reach(member.node_id) == LinkState::Up)
            .map(RingMember::of)
            .collect()
    }

    /// Publishes which slots wait for failed members: those that are unreachable and have not announced that they leave.
    pub(super) fn note_stalls(&self, slots: Option<&SlotSet>) {
        let view = self.context.view.borrow().clone();
        let failed = view.members.iter().filter(|it| {
            let is_leaving = (it.record.as_ref()).is_some_and(|it| it.phase == Phase::Leaving);
            it.node_id != view.own
                && !is_leaving
                && (!it.liveness.is_present()
                    || self.context.transport.reach(it.node_id) == LinkState::Down)
        });
        (self.slots).note_stalls(slots, &failed.map(|it| it.node_id).collect());
    }

    /// Asks one peer; `None` if it does not reply.
    async fn ask(
        &self,
        peer: RingMember,
        questions: Vec<Question>,
    ) -> (RingMember, Option<Vec<Reply>>) {
        match self.exchange(peer, questions).await {
            Ok(replies) => (peer, Some(replies)),
            Err(error) => {
                tracing::debug!(peer = %peer.node_id, %error, "a peer did not answer questions about slots");
                (peer, None)
            }
        }
    }

    pub(super) async fn exchange(
        &self,
        peer: RingMember,
        questions: Vec<Question>,
    ) -> Result<Vec<Reply>, CallError> {
        let from = self.slots.table().own();
        let NodeContext {
            transport,
            clock,
            wal,
            ..
        } = &self.context;
        let replies = async {
            let slots = questions.iter().map(|it| it.slot).collect();
            wal.sync_slots(&slots).await?;
            transport.exchange_slots(peer, from, questions).await
        };
        with_timeout(&**clock, replies).await
    }
}

/// Waits for a peer's answer for up to [`REPLY_TIMEOUT`].
pub(crate) async fn with_timeout<T, E: From<CallError>>(
    clock: &dyn Clock,
    answer: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    tokio::select! {
        biased;
        answer = answer => answer,
        () = clock.sleep(REPLY_TIMEOUT) => Err(E::from(CallError::Unreachable {
            reason: format!("no answer within {REPLY_TIMEOUT:?}"),
        })),
    }
}
