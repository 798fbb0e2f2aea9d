//! The roster state that two nodes exchange when they synchronise their member lists (push-pull). It contains the
//! members with their zones, and the *bootstrap*, which says when and by which node the first ring was formed.
//!
//! If a member has a replica set, the ids of all members' sets follow, with 8 bytes each and 0 for none.
//!
//! Decoding checks length, number of members, order and trailing bytes, because the bytes come from the network.

use serde::{Deserialize, Serialize};

use crate::ring::{
    Bootstrap, MEMBERS_MAX, RingMember, Shape,
    zone::{ReplicaSetId, ZoneId},
};

/// Maximum length of an encoded state in bytes. Allows for the longest encoding of every integer.
pub const STATE_BYTES_MAX: usize = 64 + 48 * MEMBERS_MAX;

const CODEC: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<STATE_BYTES_MAX>,
> = bincode::config::standard().with_limit::<STATE_BYTES_MAX>();

/// The roster in the form that is sent to other nodes. Bincode encodes the fields by position, so their order and types
/// are part of the protocol between nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RosterState {
    pub(super) shape: Shape,
    pub(super) bootstrap: Bootstrap,
    /// Whether the members are still those that the ring was formed with.
    pub(super) is_first: bool,
    /// Members of the ring, and absent former members. 1 to [`MEMBERS_MAX`], sorted by node id.
    pub(super) members: Vec<StateMember>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct StateMember {
    pub(super) member: RingMember,
    /// How long the member has been absent; `None` if it is present. Nodes exchange a duration, because their monotonic
    /// clocks differ.
    pub(super) absent_for_nanos: Option<u64>,
    pub(super) zone: Option<ZoneId>,
    #[serde(skip)]
    pub(super) replica_set: Option<ReplicaSetId>,
    /// Whether the member was removed from the ring because it was absent for `cluster.ring_down_grace`.
    pub(super) is_dismissed: bool,
}

/// Why bytes cannot be decoded as a roster state.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StateError {
    /// Longer than [`STATE_BYTES_MAX`].
    #[error("the roster state has {length} bytes; at most {STATE_BYTES_MAX} are allowed")]
    TooLong { length: usize },
    /// Truncated, or not an encoding of a state.
    #[error("malformed roster state: {reason}")]
    Malformed { reason: String },
    #[error("{count} trailing bytes after the roster state")]
    TrailingBytes { count: usize },
    /// Zero slots, or replication factor 0.
    #[error("invalid roster state: {slots} slots and replication factor {replication_factor}")]
    Shape { slots: u16, replication_factor: u8 },
    /// No members, or more than [`MEMBERS_MAX`].
    #[error("the roster state has {count} members; it must have 1 to {MEMBERS_MAX}")]
    MemberCount { count: usize },
    /// The members are not in strictly rising order of node ids.
    #[error("the members of the roster state are not sorted by node id")]
    MemberOrder,
}

impl RosterState {
    /// Members of the ring and absent former members, each with the boot id that the sender of this state knows.
    pub fn lives(&self) -> impl Iterator<Item = RingMember> + '_ {
        self.members.iter().map(|entry| entry.member)
    }

    /// The bootstrap of the ring.
    pub const fn bootstrap(&self) -> Bootstrap {
        self.bootstrap
    }

    /// The members that were not dropped from the ring after their grace period.
    pub fn kept(&self) -> impl Iterator<Item = RingMember> + '_ {
        let kept = self.members.iter().filter(|entry| !entry.is_dismissed);
        kept.map(|entry| entry.member)
    }

    /// The state for the write-ahead log. It changes only with the members. After a restart, the grace period of absent
    /// members begins again.
    #[must_use]
    pub fn without_durations(mut self) -> Self {
        for entry in &mut self.members {
            entry.absent_for_nanos = entry.is_dismissed.then_some(0);
        }
        self
    }

    /// Encodes the state in at most [`STATE_BYTES_MAX`] bytes.
    pub fn encode(&self) -> Vec<u8> {
        [self.encode_without_sets(), self.encode_sets()].concat()
    }

    /// The first part of the encoding. The log stores the two parts separately.
    pub fn encode_without_sets(&self) -> Vec<u8> {
        bincode::serde::encode_to_vec(self, CODEC)
            .expect("integers and vectors of known length always encode")
    }

    /// The rest of the encoding. Empty if no member has a replica set.
    pub fn encode_sets(&self) -> Vec<u8> {
        let sets = || self.members.iter().map(|it| it.replica_set);
        if sets().all(|set| set.is_none()) {
            return Vec::new();
        }
        sets()
            .flat_map(|set| set.map_or(0, |it| it.0).to_le_bytes())
            .collect()
    }

    /// Decodes what [`encode`](Self::encode) returns.
    ///
    /// # Errors
    /// [`StateError`] for anything but exactly one well-formed state.
    pub fn decode(bytes: &[u8]) -> Result<Self, StateError> {
        if bytes.len() > STATE_BYTES_MAX {
            return Err(StateError::TooLong {
                length: bytes.len(),
            });
        }
        let (mut state, read): (Self, usize) = bincode::serde::decode_from_slice(bytes, CODEC)
            .map_err(|error| StateError::Malformed {
                reason: error.to_string(),
            })?;
        let sets = &bytes[read..];
        if ![0, size_of::<u64>() * state.members.len()].contains(&sets.len()) {
            return Err(StateError::TrailingBytes { count: sets.len() });
        }
        for (entry, id) in state.members.iter_mut().zip(sets.as_chunks().0) {
            entry.replica_set = Some(ReplicaSetId(u64::from_le_bytes(*id))).filter(|it| it.0 != 0);
        }
        let Shape {
            slots,
            replication_factor,
        } = state.shape;
        if slots == 0 || replication_factor == 0 {
            return Err(StateError::Shape {
                slots,
                replication_factor,
            });
        }
        let members = &state.members;
        if members.is_empty() || members.len() > MEMBERS_MAX {
            return Err(StateError::MemberCount {
                count: members.len(),
            });
        }
        if !members.is_sorted_by(|lower, higher| lower.member.node_id < higher.member.node_id) {
            return Err(StateError::MemberOrder);
        }
        Ok(state)
    }
}
