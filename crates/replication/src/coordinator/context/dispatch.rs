//! Requests on different keys that share one *exchange*: the operations of one attempt and the owners' replies to them.
//! The coordinator reads its clocks and the state of each link once for all of them, and sends each peer its operations
//! in one message. A request that needs more than this attempt continues on its own.

use shard_cache_membership::identity::NodeId;
use smallvec::SmallVec;

use crate::{
    clock::{Monotonic, Now},
    coordinator::{
        context::{CoordinatorContext, preference::Preference},
        exchange::in_flight::ExchangeHandle,
        placement::Placement,
    },
    key::Slot,
    operation::{Failure, Kind, Operation, OperationReply},
    ring::SlotConfiguration,
    transport::{Completions as _, PeerHealth},
};

/// Collects the operations of a batch, and sends them.
pub(in crate::coordinator) struct Dispatch<'a> {
    pub(in crate::coordinator) context: &'a CoordinatorContext,
    pub(in crate::coordinator) now: Now,
    deadline: Monotonic,
    /// The most operations that a group can get.
    capacity: usize,
    health: SmallVec<(NodeId, PeerHealth), 4>,
    groups: SmallVec<(Destination, Vec<Operation>), 4>,
}

/// An owner, and whether a quorum probably needs its answers.
type Destination = (NodeId, bool);

/// The initial capacity of a new group. `most` is its largest possible size, and `groups` the number of existing groups.
/// If there are many groups, each is probably small.
pub(in crate::coordinator) fn group_capacity(most: usize, groups: usize) -> usize {
    if groups < 4 { most } else { most.div_ceil(4) }
}

impl<'a> Dispatch<'a> {
    pub(in crate::coordinator) fn new(
        context: &'a CoordinatorContext,
        capacity: usize,
        deadline: Monotonic,
    ) -> Self {
        Self {
            context,
            now: context.clock.now(),
            deadline,
            capacity,
            health: SmallVec::new(),
            groups: SmallVec::new(),
        }
    }

    pub(in crate::coordinator) fn preference(&mut self, placement: &Placement) -> Preference {
        Preference::new(placement, self.context.own, |peer| {
            if let Some((_, health)) = self.health.iter().find(|(known, _)| *known == peer) {
                return *health;
            }
            let health = (self.context.transport).peer_health(peer, self.now.monotonic);
            self.health.push((peer, health));
            health
        })
    }

    /// Records that the owners at these positions get a message, so that further keys prefer them.
    pub(in crate::coordinator) fn address(&mut self, placement: &Placement, positions: &[u8]) {
        let owners = placement.configuration.owners();
        for owner in positions.iter().map(|it| owners[usize::from(*it)].node_id) {
            if let Some((_, health)) = self.health.iter_mut().find(|(known, _)| *known == owner) {
                health.has_batch = true;
            }
        }
    }

    /// Until the operation is sent, its token is only the position byte.
    #[inline]
    pub(in crate::coordinator) fn operation(
        &self,
        position_byte: u8,
        slot: Slot,
        configuration: SlotConfiguration,
        kind: Kind,
    ) -> Operation {
        Operation {
            token: position_byte.into(),
            slot,
            configuration,
            deadline: self.deadline,
            trace: None,
            kind,
        }
    }

    /// If `is_awaited` is false, a busy link may delay the operation.
    #[inline]
    pub(in crate::coordinator) fn add(
        &mut self,
        owner: NodeId,
        is_awaited: bool,
        operation: Operation,
    ) {
        let group = (owner, is_awaited || owner == self.context.own);
        let place = self.groups.iter().position(|(known, _)| *known == group);
        let place = place.unwrap_or_else(|| {
            let capacity = group_capacity(self.capacity, self.groups.len());
            self.groups.push((group, Vec::with_capacity(capacity)));
            self.groups.len() - 1
        });
        self.groups[place].1.push(operation);
    }

    /// Like [`Self::add`], but the operations for an owner stay in their order. The first one decides whether they are awaited.
    #[inline]
    pub(in crate::coordinator) fn add_in_order(
        &mut self,
        owner: NodeId,
        is_awaited: bool,
        operation: Operation,
    ) {
        match self.groups.iter_mut().find(|it| it.0.0 == owner) {
            Some((_, operations)) => operations.push(operation),
            None => self.add(owner, is_awaited, operation),
        }
    }

    pub(in crate::coordinator) fn send(mut self, handle: &ExchangeHandle<'_>) {
        let CoordinatorContext {
            own,
            transport,
            in_flight,
            ..
        } = self.context;
        // Peers come first, so that they work while this node executes its own operations. Operations that a link may delay
        // precede the others of their peer, so that both travel in one message.
        self.groups
            .sort_unstable_by_key(|((owner, is_awaited), _)| (owner == own, *owner, *is_awaited));
        let not_sent = |token| (token, OperationReply::Failed(Failure::NotSent));
        for ((owner, is_awaited), mut operations) in self.groups {
            for operation in &mut operations {
                operation.token = handle.token(operation.token as u8);
            }
            let replies: Vec<_> = if owner == *own {
                let execute = |operation: Operation| match (
                    operation.token,
                    transport.execute_own(&operation, self.now),
                ) {
                    (token, Some(reply)) => Some((token, reply)),
                    (token, None) => transport
                        .submit(owner, operation, self.now, true)
                        .err()
                        .map(|_| not_sent(token)),
                };
                let mut replies = Vec::with_capacity(operations.len());
                replies.extend(operations.into_iter().filter_map(execute));
                replies
            } else {
                let tokens = transport.submit_together(owner, operations, self.now, is_awaited);
                tokens.into_iter().map(not_sent).collect()
            };
            in_flight.complete_together(replies);
        }
    }
}
