//! Follows and pauses the writes of all clients for a transaction that flushes a database. It uses the journals and the pause of
//! backups, but tolerates members that do not answer.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use tokio::sync::oneshot;

use super::{Keyspace, query::NEAREST_WAIT_MAX};
use crate::{
    protocol::Feature,
    ring::RingMember,
    survey::{JournalStep, Survey, SurveyKind, SurveyResult},
};

/// How long a call waits for the members that it needs.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of pages that one call takes from a journal. A full journal has half as many.
const PAGES_MAX: usize = 64;
/// The time between two requests for a pause. Writes are not delayed between the end of a pause and the next request.
const PAUSE_RENEWAL: Duration = Duration::from_millis(10);

/// Until this is dropped, the members begin one pause of writes after another. A write waits for only one of them.
pub struct PausedWrites {
    _resume: oneshot::Sender<()>,
}

/// Writes may be unknown, because too many members have failed to answer, or their journals have ended.
#[derive(Debug)]
pub struct JournalGap;

/// A journal on each reachable member. Dropping this ends the journals and the pause of writes.
pub struct WriteJournals<'a> {
    keyspace: &'a Keyspace,
    id: u64,
    asked: Vec<RingMember>,
    /// The members whose journals have no gap, with the number of their next page.
    intact: BTreeMap<RingMember, u64>,
}

impl Keyspace {
    /// Pauses writes on this node and the reachable members. No journal may have this `id`.
    #[must_use]
    pub fn pause_writes(&self, id: u64) -> PausedWrites {
        let mut members = self.reachable_peers();
        if !self.has_journals() {
            members.clear();
        }
        members.push(self.own_member());
        let (keyspace, (resume, resumed)) = (self.clone(), oneshot::channel());
        let pausing = async move {
            let (keyspace, members) = (&keyspace, &members);
            let renew = move |member: RingMember| async move {
                loop {
                    keyspace.ask_member(member, id, JournalStep::Pause).await;
                    keyspace.context.clock.sleep(PAUSE_RENEWAL).await;
                }
            };
            let renewals = Vec::from_iter(members.iter().copied().map(renew));
            tokio::select! {
                biased;
                _dropped = resumed => {}
                _never = join_all(renewals) => {}
            }
            let resume = move |member| keyspace.ask_member(member, id, JournalStep::Resume);
            let resumes = Vec::from_iter(members.iter().copied().map(resume));
            join_all(resumes).await;
        };
        // The transaction keeps its own thread busy, which would delay the timers.
        (self.context.workers).spawn("pause_writes", Box::pin(pausing));
        PausedWrites { _resume: resume }
    }

    fn has_journals(&self) -> bool {
        Feature::Safeguards.is_supported_by_all(&self.context.view.borrow())
    }

    async fn ask_member(
        &self,
        member: RingMember,
        id: u64,
        step: JournalStep,
    ) -> Option<SurveyResult> {
        let (context, survey) = (&self.context, survey(id, step));
        match member.node_id == context.own {
            true => Some(context.replica.survey(&survey, context.clock.now())),
            false => context.transport.survey(member, survey).await.ok(),
        }
    }

    /// Begins journals with a unique `id`. Returns `None` if a member has release 1.0.0.
    ///
    /// # Errors
    /// [`JournalGap`]
    pub async fn begin_journals(&self, id: u64) -> Result<Option<WriteJournals<'_>>, JournalGap> {
        if !self.has_journals() {
            return Ok(None);
        }
        let mut asked = self.reachable_peers();
        asked.push(self.own_member());
        let mut journals = WriteJournals {
            keyspace: self,
            id,
            intact: asked.iter().map(|it| (*it, 1)).collect(),
            asked,
        };
        // The caller scans after this call, so it needs none of these keys.
        journals.ask(JournalStep::Begin, &mut Vec::new()).await?;
        Ok(Some(journals))
    }
}

impl WriteJournals<'_> {
    /// Returns the stored form of each key that a quorum has written or locked since the previous call, and possibly further
    /// keys.
    ///
    /// # Errors
    /// [`JournalGap`]
    pub async fn take(&mut self) -> Result<Vec<Bytes>, JournalGap> {
        let mut keys = Vec::new();
        for _ in 0..PAGES_MAX {
            if !self.ask(JournalStep::Take, &mut keys).await? {
                return Ok(keys);
            }
        }
        Err(JournalGap)
    }

    /// Adds a page of each journal to `keys`, and returns whether a journal has more. Gives up the members that do not answer.
    async fn ask(&mut self, step: JournalStep, keys: &mut Vec<Bytes>) -> Result<bool, JournalGap> {
        let (keyspace, id) = (self.keyspace, self.id);
        let context = &keyspace.context;
        let answer_of = move |(member, page): (RingMember, u64)| async move {
            let result = keyspace.ask_member(member, id, step).await;
            (member, result.filter(|it| it.count == page))
        };
        let members = std::mem::take(&mut self.intact).into_iter();
        let mut pending = FuturesUnordered::from_iter(members.map(answer_of));
        let mut soon = pin!(context.clock.sleep(NEAREST_WAIT_MAX));
        let mut timeout = pin!(context.clock.sleep(TIMEOUT));
        let (mut is_late, mut has_more) = (false, false);
        while !is_late || keyspace.check_coverage(&self.intact).is_err() {
            tokio::select! {
                biased;
                answer = pending.next() => match answer {
                    Some((member, Some(result))) => {
                        let next = result.count + u64::from(!result.keys.keys.is_empty());
                        self.intact.insert(member, next);
                        has_more |= result.keys.next_cursor.is_some();
                        keys.extend(result.keys.keys);
                    }
                    Some((_, None)) => {}
                    None => break,
                },
                () = &mut soon, if !is_late => is_late = true,
                () = &mut timeout => break,
            }
        }
        let covered = keyspace.check_coverage(&self.intact);
        covered.and(Ok(has_more)).or(Err(JournalGap))
    }
}

impl Drop for WriteJournals<'_> {
    fn drop(&mut self) {
        let (context, end) = (&self.keyspace.context, survey(self.id, JournalStep::End));
        context.replica.survey(&end, context.clock.now());
        let peers = self.asked.iter().filter(|it| it.node_id != context.own);
        let calls = Vec::from_iter(peers.map(|it| context.transport.survey(*it, end.clone())));
        if !calls.is_empty() {
            // If a call is lost, the journal and the pause end by themselves.
            let ended = async move { drop(join_all(calls).await) };
            (context.workers).spawn_on_current("end_journals", Box::pin(ended));
        }
    }
}

const fn survey(id: u64, step: JournalStep) -> Survey {
    Survey {
        slots: Vec::new(),
        subject: SurveyKind::Journal(id, step),
    }
}
