//! The owner's part of proposals. The caller blocks changes of the slots' configurations.

use std::{borrow::Cow, sync::Arc};

use super::{Replica, write_reply};
use crate::{
    intent::{Intent, TransactionId},
    key::Key,
    operation::{Failure, OperationReply, Origin, Substitute, WriteReply},
    proposal::{ProposedChange, ProposedKey, TransactionProposal},
    receipts::ReceiptList,
    ring::slot::Vote,
    staging::{Purpose, Wanted},
    store::{Applied, Base, Known, Lookup, NotPromised, PREFETCHED_KEYS, Prefetch, Record},
    version::Version,
};

/// The answer of an owner that has stored nothing, because its copy does not confirm a base.
const fn refused(version: Version) -> OperationReply {
    OperationReply::Write(WriteReply::Promised {
        version,
        vote: Vote::FULL,
    })
}

/// The result of an update, and the state of the key from which its proposer has computed it.
#[derive(Clone, Copy)]
pub(super) struct ProposedUpdate<'a> {
    pub(super) record: &'a Record,
    pub(super) substitute: Option<&'a Substitute>,
    pub(super) base: &'a Base,
    pub(super) list: &'a Arc<ReceiptList>,
}

impl Replica {
    /// Promises and accepts an update in one step.
    pub(super) fn accept_proposal(
        &self,
        key: &Key,
        proposed: ProposedUpdate<'_>,
        vote: Vote,
        wall_millis: u64,
    ) -> OperationReply {
        let ProposedUpdate {
            record,
            substitute,
            base,
            list,
        } = proposed;
        if let Err(failure) = self.admit(record.version, wall_millis) {
            return OperationReply::Failed(failure);
        }
        if !vote.is_full {
            return refused(Version::default());
        }
        let Some(record) = self.constructed(key, record, substitute) else {
            return self.reply_without_base(key, record.version, base, substitute);
        };
        let now_millis = self.clock.now(wall_millis).millis();
        write_reply(
            self.store
                .receive_proposal(key, &record, base, list, now_millis),
            vote,
        )
    }

    fn constructed<'a>(
        &self,
        key: &Key,
        record: &'a Record,
        substitute: Option<&Substitute>,
    ) -> Option<Cow<'a, Record>> {
        substitute.map_or(Some(Cow::Borrowed(record)), |it| {
            self.construct(key, record, it).map(Cow::Owned)
        })
    }

    /// Answers a proposal whose value this node cannot construct. Unless it is ahead, it asks for the value.
    #[cold]
    fn reply_without_base(
        &self,
        key: &Key,
        version: Version,
        base: &Base,
        substitute: Option<&Substitute>,
    ) -> OperationReply {
        if let Some(newer) = self
            .store
            .newest_version(key)
            .filter(|it| Some(*it) > base.known.version())
        {
            return refused(newer);
        }
        if let Some(&Substitute::Reference(source)) = substitute {
            self.staging.want(Wanted {
                key: key.clone(),
                version,
                source,
                purpose: Purpose::Write,
            });
        }
        OperationReply::Failed(Failure::NoBase)
    }

    /// Compares and locks all keys of a transaction, and then stores its intents.
    pub(super) fn accept_transaction(
        &self,
        proposal: &TransactionProposal,
        wall_millis: u64,
    ) -> OperationReply {
        for some in proposal.keys.chunks(PREFETCHED_KEYS) {
            self.snapshot.prefetch(some.iter().map(|it| it.slot));
            self.store
                .prefetch(some.iter().map(|it| &it.key), Prefetch::Update);
        }
        let snapshot = self.snapshot.load();
        if !proposal.keys.iter().all(|it| {
            self.snapshot
                .vote_in(&snapshot, it.slot, it.configuration)
                .is_some_and(|vote| vote.is_full)
        }) {
            return refused(Version::default());
        }
        let changes = proposal
            .keys
            .iter()
            .filter_map(|it| Some((it, it.change.as_ref()?)));
        let ballot = changes.clone().map(|it| it.1.record.version).max();
        if let Err(failure) = self.admit(ballot.unwrap_or_default(), wall_millis) {
            return OperationReply::Failed(failure);
        }
        let now_millis = self.clock.now(wall_millis).millis();
        let mut intents = Vec::new();
        for (proposed, change) in changes {
            match proposal
                .id
                .and_then(|id| self.intent_of(id, proposed, change))
            {
                Some(intent) => intents.push((&proposed.key, intent, &change.receipts)),
                None if matches!(
                    self.store.peek(&proposed.key, now_millis),
                    Lookup::Intent(_)
                ) =>
                {
                    return OperationReply::Failed(Failure::Leased);
                }
                None => return refused(Version::default()),
            }
        }
        match self.store.compare_and_lock(
            proposal.keys.iter().map(ProposedKey::compared),
            proposal.holder,
            now_millis,
        ) {
            Ok(()) => {}
            Err(NotPromised::Leased) => return OperationReply::Failed(Failure::Leased),
            Err(NotPromised::Newer(version)) => return refused(version),
            Err(NotPromised::Full | NotPromised::TombstonesFull) => {
                return refused(Version::default());
            }
        }
        for (key, intent, list) in intents {
            if !matches!(
                self.store
                    .receive(key, &intent, (Origin::Update, Some(list)), now_millis),
                Applied::Stored { .. }
            ) {
                // This answer means that the owner may have stored some intents.
                return OperationReply::Failed(Failure::Shed);
            }
        }
        OperationReply::Write(WriteReply::Stored {
            replaced: false,
            vote: Vote::FULL,
        })
    }

    /// The intent of a change. `None` if this node lacks its base.
    fn intent_of(
        &self,
        id: TransactionId,
        proposed: &ProposedKey,
        change: &ProposedChange,
    ) -> Option<Record> {
        let new = self.constructed(&proposed.key, &change.record, change.substitute.as_deref())?;
        if new.is_intent() {
            return Some(new.into_owned());
        }
        let old = match proposed.base.known {
            Known::Value(version) => Some(
                self.store
                    .held_value(&proposed.key, Some(version))?
                    .into_content()?,
            ),
            Known::Gone(_) | Known::Nothing(_) => None,
        };
        let intent = Intent::build(id, old.as_ref(), new.into_owned().into_content().as_ref());
        Some(Record::of_content(
            change.record.version,
            Some((intent, None)),
        ))
    }
}
