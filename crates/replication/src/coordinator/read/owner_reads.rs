//! Groups the reads of a batch by their owners, and turns each group into operations.

use shard_cache_membership::identity::NodeId;
use smallvec::SmallVec;

use crate::{
    coordinator::{
        context::dispatch::{Dispatch, group_capacity},
        exchange::read_batch::{Place, ReadBatch},
    },
    operation::{BATCH_KEYS_MAX, KeyRead, Kind, Operation},
};

/// If the keys for a peer have more bytes together, each gets its own operation, so that all fit into messages.
const KEYS_BYTES_MAX: usize = 64 * 1024;

/// The reads that a batch is about to send.
pub(super) struct OwnerReads {
    /// The most reads that a group can get.
    capacity: usize,
    avoids_transactions: bool,
    groups: SmallVec<Group, 3>,
}

struct Group {
    owner: NodeId,
    /// Whether one of the reads accepts a local answer of this owner.
    accepts_local: bool,
    reads: Vec<KeyRead>,
    places: SmallVec<Place, BATCH_KEYS_MAX>,
}

impl OwnerReads {
    pub(super) fn new(capacity: usize, avoids_transactions: bool) -> Self {
        Self {
            capacity,
            avoids_transactions,
            groups: SmallVec::new(),
        }
    }

    #[inline]
    pub(super) fn add(&mut self, owner: NodeId, place: Place, read: KeyRead, accepts_local: bool) {
        let index = self.groups.iter().position(|it| it.owner == owner);
        let index = index.unwrap_or_else(|| {
            self.groups.push(Group {
                owner,
                accepts_local: false,
                reads: Vec::with_capacity(group_capacity(self.capacity, self.groups.len())),
                places: SmallVec::new(),
            });
            self.groups.len() - 1
        });
        let group = &mut self.groups[index];
        group.accepts_local |= accepts_local;
        group.reads.push(read);
        group.places.push(place);
    }

    /// Executes the reads of this node's own copies, and adds the others to `dispatch`.
    pub(super) fn finish(mut self, batch: &mut ReadBatch, dispatch: &mut Dispatch<'_>) {
        let (context, now) = (dispatch.context, dispatch.now);
        for group in &mut self.groups {
            let (owner, reads) = (group.owner, std::mem::take(&mut group.reads));
            let key_bytes = || reads.iter().map(|it| it.key.bytes().len()).sum::<usize>();
            let is_own = owner == context.own;
            if !(is_own || reads.len() > 1 && key_bytes() <= KEYS_BYTES_MAX) {
                for (read, place) in reads.into_iter().zip(&group.places) {
                    let number = batch.add_operation(&[*place]);
                    let operation = single(
                        dispatch,
                        number,
                        read,
                        self.avoids_transactions,
                        group.accepts_local,
                    );
                    dispatch.add(owner, true, operation);
                }
                continue;
            }
            let number = batch.add_operation(&group.places);
            let (slot, configuration) = (reads[0].slot, reads[0].configuration);
            let kind = Kind::Reads {
                reads,
                avoids_transactions: self.avoids_transactions,
                accepts_local: group.accepts_local,
            };
            let operation = dispatch.operation(number, slot, configuration, kind);
            let reply = is_own.then(|| context.transport.execute_own(&operation, now));
            match reply.flatten() {
                Some(reply) => {
                    let reply = context.in_flight.check_drift(reply, || now.wall_millis);
                    batch.record_reply(number, reply);
                    batch.has_own_copies |= group.places.len() == batch.reads.len();
                }
                None => dispatch.add(owner, true, operation),
            }
        }
    }
}

fn single(
    dispatch: &Dispatch<'_>,
    number: u8,
    read: KeyRead,
    avoids_transactions: bool,
    accepts_local: bool,
) -> Operation {
    let kind = Kind::Read {
        key: read.key,
        projection: read.projection,
        is_explained: false,
        is_peek: false,
        avoids_transactions,
        accepts_local,
        ballot: None,
        function: None,
        lease: None,
        wants_receipts: false,
    };
    dispatch.operation(number, read.slot, read.configuration, kind)
}
