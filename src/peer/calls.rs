//! The calls of the peer service that have one request and one response.

use std::{collections::HashSet, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use shard_cache_membership::{identity::BootId, inquiry, replay::Introduction};
use shard_cache_proto::peer;
use tonic::Status;

use super::PeerParts;
use crate::{
    clock_skew::Sample,
    fetch,
    key::{Key, Slot},
    protocol,
    store::{Inventory, SlotSet, ValuesDigest},
    survey::{Survey, SurveyKind},
    transport::{COMPARED_SLOTS_MAX, MESSAGE_BYTES_MAX, PushPull, records, slots, surveys, wire},
    version::Stamp,
    wal::{LogEpoch, LogFailed, Logged},
};

/// Most bytes of keys and values in one page of a slot copy. A page is the response to one request for the records of
/// slots.
const PAGE_BYTES_MAX: usize = MESSAGE_BYTES_MAX / 4;

/// How many keys of a delivery are settled concurrently.
const SETTLED_KEYS_MAX: usize = 128;
/// After this time, a delivery refuses the hints that it has not settled, so that it ends before the sender's timeout.
const SETTLING_TIME: Duration = Duration::from_secs(2);

type Reply<T> = Result<Logged<T>, Status>;

fn unavailable(error: LogFailed) -> Status {
    Status::unavailable(error.to_string())
}

impl PeerParts {
    /// Checks that the log has the changes that this node has made since `epoch`. Call this after the write.
    fn check_logged(&self, epoch: LogEpoch) -> Result<(), Status> {
        match self.wal.has_failed_since(epoch) {
            true => Err(unavailable(LogFailed)),
            false => Ok(()),
        }
    }

    pub(super) async fn push_pull(
        &self,
        request: peer::PushPullRequest,
    ) -> Reply<peer::PushPullResponse> {
        if request.cluster_id != self.cluster_id {
            return Err(Status::permission_denied(format!(
                "cluster id {:?} is not {:?}",
                request.cluster_id, self.cluster_id
            )));
        }
        if request.parameters != self.parameters {
            return Err(Status::failed_precondition(format!(
                "cluster-wide settings {:?} differ from {:?}",
                request.parameters, self.parameters
            )));
        }
        if let Ok(peer) = inquiry::decode_response(&self.cluster_id, &request.members)
            && let Err(outdated) = protocol::check_versions(&peer)
        {
            if let Some(suppressed) = self.log_limiter.due(self.clock.monotonic()) {
                tracing::error!(suppressed, "refusing a peer: {outdated}");
            }
            return Err(Status::failed_precondition(outdated.to_string()));
        }
        self.observe(request.clock);
        // The travel time of the request is unknown, so its timestamp shows the peer's clock only roughly. If the
        // clocks seem to differ by more than `OFFSET_MAX_MILLIS`, this node ignores the ring in the request. The ring
        // arrives again in the response when this node starts a push-pull itself. This node then knows the round-trip
        // time, and can compare the clocks precisely.
        let peer_millis = Stamp::from_raw(request.clock).millis();
        let clock = Sample::of_reply(peer_millis, self.clock.now(), Duration::ZERO);
        let offer = PushPull {
            members: request.members,
            ring: if clock.is_off() {
                Bytes::new()
            } else {
                request.ring
            },
            commands: request.orders,
            recovery: request.recovery,
            affiliation: request.affiliation,
        };
        let own = self
            .queries
            .push_pull(offer)
            .await
            .map_err(Status::invalid_argument)?;
        Ok(Logged::independent(peer::PushPullResponse {
            members: own.members,
            ring: own.ring,
            orders: own.commands,
            recovery: own.recovery,
            affiliation: own.affiliation,
            clock: self.present_clock(),
        }))
    }

    pub(super) async fn pull_slots(
        &self,
        request: peer::PullSlotsRequest,
    ) -> Reply<peer::PullSlotsResponse> {
        self.cpu_share.run(false, || self.read_page(request)).await
    }

    fn read_page(&self, request: peer::PullSlotsRequest) -> Reply<peer::PullSlotsResponse> {
        self.expect_boot(request.receiver)?;
        let slots = SlotSet::from_bytes(&request.slots);
        let bytes_max = (request.bytes_max as usize).clamp(1, PAGE_BYTES_MAX);
        let held = Inventory::of_terms(request.held);
        let now = self.clock.now();
        let mut page = self
            .replica
            .scan(&slots, request.cursor, bytes_max, &held, now);
        let references = wire::encode_references(&mut page.records, self.replica.staging());
        Ok(self.wal.write(peer::PullSlotsResponse {
            references,
            sender: self.queries.boot(),
            clock: self.present_clock(),
            records: records::encode(&page.records),
            classes: records::encode_classes(&page.records),
            next_cursor: page.next_cursor,
            ..wire::encode_remnants(&page.remnants)
        }))
    }

    pub(super) async fn fetch(&self, request: peer::FetchRequest) -> Reply<peer::FetchResponse> {
        self.check_recovered()?;
        Ok(self
            .wal
            .write(fetch::serve(self.replica.staging(), &request)))
    }

    pub(super) async fn exchange_slots(
        &self,
        request: peer::ExchangeSlotsRequest,
    ) -> Reply<peer::ExchangeSlotsResponse> {
        self.expect_boot(request.receiver)?;
        self.observe(request.clock);
        let (sender, questions) = slots::decode_questions(request)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let is_awaited = questions.iter().any(|it| it.is_awaited);
        let reply = || self.slots.reply_to(sender, &questions);
        let (own, replies) = self.cpu_share.run(is_awaited, reply).await;
        let replies = self.wal.write(replies);
        let asked = questions.iter().map(|it| it.slot).collect();
        self.wal.sync_slots(&asked).await.map_err(unavailable)?;
        let evicts_at_entries = self.replica.evicts_at_entries();
        Ok(replies.map(|replies| {
            slots::encode_replies(
                own,
                self.present_clock(),
                self.replica.seal(),
                evicts_at_entries,
                &replies,
            )
        }))
    }

    pub(super) async fn compare_slots(
        &self,
        request: peer::CompareSlotsRequest,
    ) -> Reply<peer::CompareSlotsResponse> {
        self.expect_boot(request.receiver)?;
        let is_trusted = self.observe(request.clock);
        if is_trusted && request.agreed_millis > 0 {
            let peer = BootId(request.sender);
            self.queries.note_agreement(peer, request.agreed_millis);
        }
        let slots = request.slots.into_iter().take(COMPARED_SLOTS_MAX);
        let slots = slots.filter_map(|slot| u16::try_from(slot).ok().map(Slot));
        let roots = request.roots.into_iter().zip(request.digests);
        let (mut differing, mut digests, mut ghosts) = (Vec::new(), Vec::new(), Vec::new());
        let mut shares_root = false;
        let values = request.value_digests.into_iter().zip(request.marked);
        let mut values = values.map(|(digest, has_mark)| ValuesDigest { digest, has_mark });
        for (slot, (root, digest)) in slots.zip(roots) {
            let values = values.next();
            let ours = self.replica.fingerprint_of(slot, root);
            shares_root |= ours.is_some();
            if let Some(ours) = ours.filter(|ours| ours.digest != digest)
                && !values.is_some_and(|theirs| self.replica.has_same_values(slot, theirs))
            {
                differing.push(u32::from(slot.0));
                digests.push(ours.digest);
                ghosts.push(ours.ghosts);
            }
        }
        if shares_root {
            let flushed = wire::decode_flushed(&request.flushed);
            self.replica.take_flushed(&flushed, self.clock.now());
        }
        Ok(self.wal.write(peer::CompareSlotsResponse {
            sender: self.queries.boot(),
            clock: self.present_clock(),
            slots: differing,
            digests,
            ghosts,
        }))
    }

    pub(super) async fn survey(&self, request: peer::SurveyRequest) -> Reply<peer::SurveyResponse> {
        self.expect_boot(request.receiver)?;
        self.observe(request.clock);
        if !request.knows_readers {
            let remaining = self
                .coordinator
                .permits
                .note_old_release(self.clock.monotonic());
            if !remaining.is_zero() {
                self.clock.sleep(remaining).await;
            }
        }
        let survey = surveys::decode(request)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let epoch = self.wal.epoch();
        let mut result = match &survey.subject {
            SurveyKind::RelayedKeys(owner, wanted) => {
                let (slots, subject) = (survey.slots.clone(), SurveyKind::Keys(wanted.clone()));
                let relayed = self
                    .coordinator
                    .relay_survey(*owner, Survey { slots, subject });
                (relayed.await).ok_or_else(|| Status::not_found("the owner is unreachable"))?
            }
            _ => self.replica.survey(&survey, self.clock.now()),
        };
        if let SurveyKind::Lagging(until) = survey.subject {
            (result.lagging).extend(self.coordinator.lagging_owners(until));
        }
        let result = self.wal.write(result);
        if matches!(survey.subject, SurveyKind::Flush(_)) {
            self.wal.try_sync().await.map_err(unavailable)?;
        }
        self.check_logged(epoch)?;
        Ok(result.map(|result| peer::SurveyResponse {
            sender: self.queries.boot(),
            ..surveys::encode_result(result)
        }))
    }

    pub(super) async fn deliver(
        &self,
        request: peer::DeliverRequest,
    ) -> Reply<peer::DeliverResponse> {
        self.check_recovered()?;
        self.observe(request.clock);
        let records = records::decode_with_classes(&request.records, &request.classes)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let epoch = self.wal.epoch();
        self.wal.check_writable().map_err(unavailable)?;
        let root_of = |_slot| Some(request.root);
        let keys = Vec::from_iter(records.iter().map(|(key, _)| key.clone()));
        let merged = self.replica.merge(root_of, records, self.clock.now());
        self.metrics
            .hlc_rejected
            .inc_by(merged.refused.len() as u64);
        // `repair` lists the slots for which the sender has dropped hints. They are marked for repair after the merge,
        // so that repair does not copy the delivered records again.
        self.queries
            .mark_for_repair(&SlotSet::from_bytes(&request.repair));
        let unsettled = self.settle_protected(&merged.below_mark).await;
        let unsettled = (0..keys.len()).filter(|it| unsettled.contains(&keys[*it]));
        let refused = merged.rejected_indexes().chain(unsettled);
        let refused: Vec<u32> = refused
            .filter_map(|place| u32::try_from(place).ok())
            .collect();
        let refused = self.wal.commit(refused).await;
        self.check_logged(epoch)?;
        Ok(refused.map(|refused| peer::DeliverResponse {
            sender: self.queries.boot(),
            clock: self.present_clock(),
            refused,
        }))
    }

    /// Settles the protected keys among the hints that this node's mark covers. Without the value, the mark would turn reads into
    /// misses as soon as another owner fails. Returns the keys whose hints the sender must keep.
    async fn settle_protected<'a>(&self, below_mark: &'a [(Key, bool)]) -> HashSet<&'a Key> {
        let protected = Vec::from_iter(below_mark.iter().filter(|it| it.1).map(|it| &it.0));
        let until = self.clock.monotonic() + SETTLING_TIME;
        let mut unsettled = HashSet::new();
        for some in protected.chunks(SETTLED_KEYS_MAX) {
            if !unsettled.is_empty() || self.clock.monotonic() >= until {
                unsettled.extend(some.iter().copied());
                continue;
            }
            let updates = &self.coordinator.updates;
            let settling = some
                .iter()
                .map(|key| updates.settle_on_all(Key::clone(key), true));
            let results = some.iter().zip(join_all(Vec::from_iter(settling)).await);
            unsettled.extend(results.filter_map(|(key, is_settled)| (!is_settled).then_some(*key)));
        }
        let settled = protected.len() - unsettled.len();
        self.metrics.repair_settled.inc_by(settled as u64);
        unsettled
    }

    pub(super) async fn notify(&self, request: peer::NotifyRequest) -> Reply<peer::NotifyResponse> {
        self.expect_boot(request.receiver)?;
        let response = self.notifications.receive(request);
        response
            .map(Logged::independent)
            .map_err(|refusal| Status::failed_precondition(refusal.to_string()))
    }

    pub(super) async fn report(&self, request: peer::ReportRequest) -> Reply<peer::ReportResponse> {
        // The sender may be in another cluster, whose member had this address.
        if request.receiver != 0 {
            self.expect_boot(request.receiver)?;
        }
        let mut report = self.queries.report_to_peer(request);
        if request.usage {
            let usage = std::sync::Arc::clone(&self.queries).usage_for_peer().await;
            report.usage = prost::Message::encode_to_vec(&usage).into();
        }
        Ok(Logged::independent(report))
    }

    pub(super) async fn drain(&self, request: peer::DrainRequest) -> Reply<peer::DrainResponse> {
        self.expect_boot(request.receiver)?;
        self.queries.drain_for_peer()?;
        Ok(Logged::independent(peer::DrainResponse {}))
    }

    pub(super) async fn introduce(&self, request: peer::Introduction) -> Reply<peer::Introduction> {
        let peer::Introduction { boot, floor } = request;
        let theirs = Introduction { boot, floor };
        let ours = self.queries.introduce(theirs).await;
        let Introduction { boot, floor } = ours.map_err(Status::unavailable)?;
        Ok(Logged::independent(peer::Introduction { boot, floor }))
    }
}
