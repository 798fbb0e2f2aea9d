//! Planted (deliberately added) bugs in the messages that a node receives from its peers, and in its replies.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use shard_cache_node::{
    key::{Key, Slot},
    patch::Patch,
    peer::PeerParts,
    ring::affiliation::{Affiliation, Cause},
    store::{Body, Record, Remnants},
    transport::{records, wire},
    version::{Stamp, Version},
};
use shard_cache_proto::peer::{self, operation::Kind, reply::Outcome};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    PlantedBug, proposals, readers,
    replies::{ReplyChange, answer_read, claim_stored, look_up, on},
    split_reads::SplitReads,
};

/// With the bug `AckBeforeStore`, one in this many writes is acknowledged without being stored.
const FORGOTTEN_ONE_IN: u64 = 4;

/// Executes a batch of operations from a peer, with the planted bug if there is one. Appends the replies to `ready`.
pub(crate) fn handle_batch(
    plant: Option<PlantedBug>,
    parts: &PeerParts,
    mut batch: peer::Batch,
    ready: &mut VecDeque<peer::ReplyBatch>,
) {
    let Some(plant) = plant else {
        parts.handle_batch(batch, ready);
        return;
    };
    if plant == PlantedBug::DriftMerged {
        let stamp = Stamp::from_raw(batch.clock).max(Stamp::new(parts.clock.system_millis(), 0));
        // Passes the timestamp as the current time as well, so that the hybrid clock never rejects it as too far ahead.
        let _merged = parts.hybrid.observe(stamp, stamp.millis());
    }
    if plant == PlantedBug::UnconfirmedForgotten {
        batch.confirmed_stamp = 0;
    }
    let (sender, clock) = (batch.sender, batch.clock);
    let mut changes = BTreeMap::new();
    let split = SplitReads::of(&mut batch);
    for operation in &mut batch.operations {
        if let Some(change) = tamper(plant, parts, sender, clock, operation) {
            changes.insert(operation.token, change);
        }
    }
    parts.handle_batch(batch, ready);
    for reply in ready.iter_mut().flat_map(|batch| &mut batch.replies) {
        let is_vote = matches!(
            reply.outcome(),
            Outcome::Ok | Outcome::Miss | Outcome::Newer
        );
        reply.full |= plant == PlantedBug::FullClaimed && is_vote;
        if let Some(change) = changes.remove(&reply.token) {
            change(parts, reply);
        }
        reply.receipts.iter_mut().for_each(|it| it.tamper(plant));
        if plant == PlantedBug::EvictionIgnored
            && reply.outcome() == Outcome::Miss
            && reply.token.count_ones() % 2 == 0
            && let Some(record) = &mut reply.record
            && record.kind() == peer::record::Kind::Ghost
        {
            record.set_kind(peer::record::Kind::VersionOnly);
            reply.set_outcome(Outcome::Ok);
        }
        if reply.outcome() == Outcome::Miss {
            reply.record.take_if(|record| match record.kind() {
                peer::record::Kind::Ghost => plant == PlantedBug::GhostIgnored,
                peer::record::Kind::Unsure => {
                    matches!(
                        plant,
                        PlantedBug::GhostIgnored
                            | PlantedBug::MarkUnreported
                            | PlantedBug::TombstonePurgedEarly
                    )
                }
                _ => false,
            });
        }
    }
    split.join(ready);
    if plant == PlantedBug::ReadersUnnamed {
        ready.iter_mut().for_each(|it| it.is_reader = false);
    }
}

/// Changes an operation before the node executes it. Returns the change to apply to its reply, if any.
fn tamper(
    plant: PlantedBug,
    parts: &PeerParts,
    sender: u64,
    clock: u64,
    operation: &mut peer::Operation,
) -> Option<ReplyChange> {
    if plant.needs_local_reads() {
        return readers::tamper(plant, operation.kind.as_mut()?);
    }
    let slot = Slot(u16::try_from(operation.slot).ok()?);
    let root = operation.configuration.as_ref().map(|it| it.root);
    match operation.kind.as_mut()? {
        Kind::Read(read) | Kind::Lock(read) => tamper_read(plant, parts, slot, root, read),
        Kind::LargeWrite(write) if plant.needs_references() => {
            tamper_large_write(plant, parts, root, write)
        }
        Kind::BasedWrite(write) if plant.concerns_proposals() => {
            proposals::tamper(plant, parts, slot, root, write)
        }
        Kind::TransactionProposal(proposal) => {
            proposal
                .keys
                .iter_mut()
                .flat_map(|it| &mut it.receipts)
                .for_each(|it| it.tamper(plant));
            None
        }
        Kind::Write(write) | Kind::LargeWrite(write) | Kind::BasedWrite(write) => {
            write.receipts.iter_mut().for_each(|it| it.tamper(plant));
            let record = write.record.as_mut()?;
            // If the sender is not the coordinator that issued the record's version, the write is a repair, such as the
            // write-back of a read.
            let is_repair = record.writer != sender;
            let is_forgotten = match plant {
                PlantedBug::NoTombstone => record.kind() == peer::record::Kind::Tombstone,
                PlantedBug::AckBeforeStore => is_chosen(parts, record.stamp),
                PlantedBug::NoWriteBack => is_repair,
                _ => false,
            };
            if plant == PlantedBug::ExpiryRestarted && is_repair && record.expires_at > 0 {
                record.expires_at += millis(clock).saturating_sub(millis(record.stamp));
            }
            if !is_forgotten {
                return change_of_write(plant, slot, write);
            }
            // Replaces the write with a read of the version, which stores nothing. The reply claims that the write was
            // stored.
            operation.kind = Some(Kind::Read(peer::Read {
                key: write.key.clone(),
                version_only: true,
                ..peer::Read::default()
            }));
            on(&[Outcome::Ok, Outcome::Miss], |_, reply| {
                claim_stored(reply)
            })
        }
        Kind::Permit(_)
        | Kind::Reads(_)
        | Kind::Updates(_)
        | Kind::Updated(_)
        | Kind::Sequence(_)
        | Kind::NoteQuery(_) => None,
    }
}

fn tamper_large_write(
    plant: PlantedBug,
    parts: &PeerParts,
    root: Option<u64>,
    write: &mut peer::Write,
) -> Option<ReplyChange> {
    let key = Key::new(write.key.clone());
    let held = parts.replica.staging().held(&key);
    match plant {
        PlantedBug::WrongBase => {
            let stored = held.first().filter(|_| write.base.is_some())?;
            write.base = Some(wire::encode_ballot(stored.version));
        }
        PlantedBug::StagedCounted if write.source.is_some() => {
            return on(&[Outcome::NoBase], |_, reply| {
                claim_stored(reply);
                reply.full = true;
            });
        }
        PlantedBug::BallotReused => {
            let record = write.record.clone()?;
            let unchanged = Patch {
                base: wire::decode_ballot(write.base?),
                changes: Bytes::new(),
            };
            let record = Record::ghost(Version::new(Stamp::from_raw(record.stamp), record.writer));
            let record = Record {
                expires_at: None,
                ..record
            };
            parts.replica.staging().remember(&key, &record, &unchanged);
        }
        PlantedBug::FetchStored => {
            let newest = held.into_iter().max_by_key(|record| record.version)?;
            parts
                .replica
                .take_over(|_| root, vec![(key, newest)], parts.clock.now());
        }
        _ => {}
    }
    None
}

fn tamper_read(
    plant: PlantedBug,
    parts: &PeerParts,
    slot: Slot,
    root: Option<u64>,
    read: &mut peer::Read,
) -> Option<ReplyChange> {
    let (key, version_only) = (read.key.clone(), read.version_only);
    let serve = move |parts: &PeerParts, reply: &mut peer::Reply| {
        answer_read(reply, look_up(parts, slot, &key), version_only);
    };
    let is_full = || Some(parts.replica.fingerprint_of(slot, root?).is_some());
    match plant {
        PlantedBug::AnyConfiguration => on(&[Outcome::WrongConfig], serve),
        PlantedBug::DoubtServed => on(&[Outcome::Unsettled], serve),
        PlantedBug::PromiseForgotten if is_full() == Some(true) => {
            read.ballot = None;
            None
        }
        PlantedBug::PromisedByAnyone if is_full() == Some(false) => {
            let ballot = read.ballot.take()?;
            let version = Version::new(Stamp::from_raw(ballot.stamp), ballot.writer);
            let promise = (Key::new(read.key.clone()), version);
            // Without its ballot, the read finds the key in doubt if the node has made a promise before.
            let outcomes = &[Outcome::Ok, Outcome::Miss, Outcome::Unsettled];
            on(outcomes, move |parts, reply| {
                if reply.outcome() == Outcome::Unsettled {
                    serve(parts, reply);
                }
                reply.full = true;
                let remnants = Remnants {
                    promises: vec![promise],
                    ..Remnants::default()
                };
                let now = parts.clock.now();
                parts.replica.take_remnants(|_| root, &remnants, now);
            })
        }
        _ => None,
    }
}

/// Returns the change that the bug makes to the reply to a write, if any.
fn change_of_write(plant: PlantedBug, slot: Slot, write: &peer::Write) -> Option<ReplyChange> {
    let (key, record) = (write.key.clone(), write.record.as_ref()?);
    let version = Version::new(Stamp::from_raw(record.stamp), record.writer);
    let is_stored = move |parts: &PeerParts| {
        look_up(parts, slot, &key).is_some_and(|held| held.version == version)
    };
    match plant {
        PlantedBug::NewerIgnored => on(&[Outcome::Newer], |_, reply| claim_stored(reply)),
        PlantedBug::AnyConfiguration => on(&[Outcome::WrongConfig], move |parts, reply| {
            if is_stored(parts) {
                claim_stored(reply);
            }
        }),
        PlantedBug::OvertakenServed if write.write_back => on(&[Outcome::Promised], |_, reply| {
            reply.set_outcome(Outcome::Newer);
        }),
        PlantedBug::ConfirmedPastPromise if write.update => on(&[Outcome::Promised], |_, reply| {
            reply.set_outcome(Outcome::Newer);
        }),
        PlantedBug::DoubtStored => on(&[Outcome::Promised], move |parts, reply| {
            if is_stored(parts) {
                reply.set_outcome(Outcome::Ok);
                reply.record = None;
            }
        }),
        _ => None,
    }
}

/// Whether the bug `AckBeforeStore` drops the write with this stamp.
fn is_chosen(parts: &PeerParts, stamp: u64) -> bool {
    let chance = xxh3_64_with_seed(&stamp.to_le_bytes(), parts.queries.boot());
    chance.is_multiple_of(FORGOTTEN_ONE_IN)
}

/// A request or response that planted bugs may change. A request is changed after the node has received it, and a
/// response before the node sends it.
pub(crate) trait Tamper {
    fn tamper(&mut self, _plant: PlantedBug) {}
}

impl Tamper for peer::ExchangeSlotsRequest {}
impl Tamper for peer::DeliverResponse {}
impl Tamper for peer::Introduction {}
impl Tamper for peer::PullSlotsRequest {}
impl Tamper for peer::FetchRequest {}
impl Tamper for peer::FetchResponse {}
impl Tamper for peer::DrainRequest {}
impl Tamper for peer::DrainResponse {}
impl Tamper for peer::ReportRequest {}
impl Tamper for peer::ReportResponse {}

impl Tamper for peer::ReceiptList {
    fn tamper(&mut self, plant: PlantedBug) {
        match plant {
            PlantedBug::ReceiptIgnored => self.receipts.clear(),
            PlantedBug::PlainForgotten => self.plain = None,
            _ => {}
        }
    }
}

impl Tamper for peer::PushPullRequest {
    fn tamper(&mut self, plant: PlantedBug) {
        self.recovery.iter_mut().for_each(|it| it.tamper(plant));
    }
}

impl Tamper for peer::PushPullResponse {
    fn tamper(&mut self, plant: PlantedBug) {
        self.recovery.iter_mut().for_each(|it| it.tamper(plant));
    }
}

/// Implements the bug `ForeignRingWins`. If the caller of a push-pull has a younger ring, changes the response to claim
/// that an operator has discarded that ring. `caller` is the affiliation in the request.
pub(crate) fn discard_if_younger(
    caller: &[u8],
    response: &mut peer::PushPullResponse,
) -> Option<()> {
    let theirs = Affiliation::decode(caller)?.ring?;
    let mut own = Affiliation::decode(&response.affiliation)?;
    if own.ring? < theirs {
        own.given_up = Some((theirs, Cause::Discarded));
        response.affiliation = own.encode().into();
    }
    Some(())
}

impl Tamper for peer::ExchangeSlotsResponse {
    fn tamper(&mut self, plant: PlantedBug) {
        if plant == PlantedBug::EvictionsCopied {
            self.evicts_at_entries = 0;
        }
    }
}

impl Tamper for peer::ReplyBatch {
    fn tamper(&mut self, plant: PlantedBug) {
        if plant == PlantedBug::EvictionsCopied {
            self.evicts_at_entries = 0;
        }
    }
}

impl Tamper for peer::Recovery {
    fn tamper(&mut self, plant: PlantedBug) {
        if plant == PlantedBug::StaleLogUsed {
            self.marks.clear();
        }
    }
}

impl Tamper for peer::DeliverRequest {
    fn tamper(&mut self, plant: PlantedBug) {
        if !matches!(
            plant,
            PlantedBug::NoTombstone | PlantedBug::ExpiryRestarted | PlantedBug::HintBeyondExpiry
        ) {
            return;
        }
        let Ok(mut hints) = records::decode(&self.records) else {
            return;
        };
        if plant == PlantedBug::NoTombstone {
            hints.retain(|(_, record)| record.body != Body::Tombstone);
        }
        for (_, record) in &mut hints {
            match (plant, &mut record.expires_at) {
                (PlantedBug::ExpiryRestarted, Some(expires_at)) => {
                    *expires_at += millis(self.clock).saturating_sub(record.version.stamp.millis());
                }
                (PlantedBug::HintBeyondExpiry, expires_at) => *expires_at = None,
                _ => {}
            }
        }
        self.records = records::encode(&hints);
    }
}

impl Tamper for peer::CompareSlotsRequest {
    fn tamper(&mut self, plant: PlantedBug) {
        // Makes the request claim that its sender has all records of this node, including future ones. This node then
        // purges tombstones that the sender may lack.
        if plant == PlantedBug::TombstonePurgedEarly && self.agreed_millis > 0 {
            self.agreed_millis = u64::MAX;
        }
    }
}

impl Tamper for peer::CompareSlotsResponse {
    fn tamper(&mut self, plant: PlantedBug) {
        if plant == PlantedBug::DigestSkipped {
            self.slots.clear();
            self.digests.clear();
            self.ghosts.clear();
        }
    }
}

impl Tamper for peer::SurveyRequest {
    /// With the bug `FlushForgotten`, removes the flush from the request. The owner then deletes nothing, and replies
    /// only with its clock.
    fn tamper(&mut self, plant: PlantedBug) {
        if plant == PlantedBug::FlushForgotten {
            let subject = self.subject.take();
            self.subject =
                subject.filter(|it| !matches!(it, peer::survey_request::Subject::Flush(_)));
        }
    }
}

impl Tamper for peer::SurveyResponse {
    fn tamper(&mut self, plant: PlantedBug) {
        if plant == PlantedBug::KeysLeftOut {
            self.keys.retain(|key| key.last() != Some(&b'7'));
        }
        if plant == PlantedBug::CutoffClaimed {
            self.cutoffs.fill(self.clock);
        }
    }
}

impl Tamper for peer::NotifyRequest {
    fn tamper(&mut self, plant: PlantedBug) {
        freeze(plant, &mut self.session);
        if plant == PlantedBug::MessagesNotRepeated {
            for notice in self.notices.iter_mut().filter(|it| it.age_millis > 1000) {
                notice.kind = None;
            }
        }
        if plant == PlantedBug::ChangesDropped {
            for notice in &mut self.notices {
                // The empty notice stays in the request, because the sender expects a receipt for it.
                let is_change = |kind: &mut _| matches!(kind, peer::notice::Kind::Changed(_));
                notice.kind.take_if(is_change);
            }
        }
    }
}

impl Tamper for peer::NotifyResponse {
    fn tamper(&mut self, plant: PlantedBug) {
        freeze(plant, &mut self.session);
    }
}

/// With the bug `SessionFrozen`, gives all sessions the same number.
fn freeze(plant: PlantedBug, session: &mut Option<peer::Session>) {
    if let (PlantedBug::SessionFrozen, Some(session)) = (plant, session) {
        session.number = 1;
    }
}

impl Tamper for peer::PullSlotsResponse {
    fn tamper(&mut self, plant: PlantedBug) {
        if matches!(plant, PlantedBug::ReferencesSkipped | PlantedBug::EmptyPull) {
            self.references.clear();
        }
        match plant {
            PlantedBug::EmptyPull => {
                self.records = records::encode(&[]);
                self.next_cursor = None;
            }
            PlantedBug::GhostIgnored => {
                self.ghosts.clear();
                self.marks.clear();
            }
            PlantedBug::MarksNotCopied => {
                self.marks.clear();
                self.cutoffs.clear();
            }
            PlantedBug::OutdatedKept => self.omitted = None,
            PlantedBug::PromisesNotCopied => {
                self.promises.clear();
                self.promised.clear();
            }
            _ => {}
        }
    }
}

/// The milliseconds of a packed hybrid timestamp.
const fn millis(clock: u64) -> u64 {
    clock >> 16
}
