//! The complete member state that two nodes exchange in a push-pull.
//!
//! Invariant: a decoded state is within its size limits and belongs to this cluster. The caller must still validate
//! each member and record in it.

use serde::{Deserialize, Serialize};

use crate::{
    envelope::ClusterHash, identity::NodeIdentity, record::BorrowedRecord, view::Liveness,
};

/// Maximum size of an encoded state in bytes.
pub const STATE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of members in a state.
pub const STATE_MEMBERS_MAX: usize = 8192;

const FORMAT: u8 = 1;
const WIRE: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<STATE_BYTES_MAX>,
> = bincode::config::standard().with_limit::<STATE_BYTES_MAX>();

/// All that a node knows about the members. The node itself comes first. The encoding is positional: a new field here,
/// in [`NodeIdentity`] or in a record requires a new `FORMAT`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct State<'a> {
    format: u8,
    cluster: u64,
    pub(crate) members: Vec<MemberState>,
    #[serde(borrow)]
    pub(crate) records: Vec<BorrowedRecord<'a>>,
}

/// The SWIM state of one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct MemberState {
    pub(crate) identity: NodeIdentity,
    pub(crate) incarnation: u16,
    liveness: u8,
}

/// Why a state was rejected. Nothing of it was merged.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StateError {
    /// Larger than [`STATE_BYTES_MAX`].
    #[error("the state has {bytes} bytes; at most {STATE_BYTES_MAX} are allowed")]
    TooLarge {
        /// Length in bytes.
        bytes: usize,
    },
    /// More members than [`STATE_MEMBERS_MAX`].
    #[error("the state has {members} members; at most {STATE_MEMBERS_MAX} are allowed")]
    TooManyMembers {
        /// Number of members.
        members: usize,
    },
    /// Not a member state, or truncated.
    #[error("the bytes are not a valid member state")]
    Malformed,
    /// A format that this release does not support.
    #[error("state format {format} is not supported")]
    UnknownFormat {
        /// The format's number.
        format: u8,
    },
    /// The state of another cluster.
    #[error("the state belongs to another cluster")]
    ForeignCluster,
}

impl MemberState {
    pub(crate) const fn new(identity: NodeIdentity, incarnation: u16, liveness: Liveness) -> Self {
        let liveness = match liveness {
            Liveness::Alive => 0,
            Liveness::Suspect => 1,
            Liveness::Down => 2,
        };
        Self {
            identity,
            incarnation,
            liveness,
        }
    }

    /// `None` for a value that this format does not define.
    pub(crate) const fn liveness(&self) -> Option<Liveness> {
        match self.liveness {
            0 => Some(Liveness::Alive),
            1 => Some(Liveness::Suspect),
            2 => Some(Liveness::Down),
            _ => None,
        }
    }

    /// Whether this state is newer than `known`, the state that the receiving node has for the same address.
    ///
    /// The agent uses this to skip updates that the SWIM library foca would ignore, because foca scans the member table
    /// for each update. If the member is unknown and down, the state does not count as new. Otherwise a node that has
    /// removed a down member would add it again in the next push-pull, and the cluster would never forget that member.
    pub(crate) fn is_new_to(&self, known: Option<&Self>) -> bool {
        let (Some(liveness), Some(known)) = (self.liveness(), known) else {
            return known.is_none() && self.liveness().is_some_and(Liveness::is_present);
        };
        if self.identity != known.identity {
            return self.identity.outranks(&known.identity);
        }
        match (known.liveness(), liveness) {
            (Some(Liveness::Down), _) => false,
            (_, Liveness::Down) => true,
            (Some(Liveness::Alive), Liveness::Suspect) => self.incarnation >= known.incarnation,
            (_, Liveness::Alive | Liveness::Suspect) => self.incarnation > known.incarnation,
        }
    }
}

impl<'a> State<'a> {
    pub(crate) const fn new(
        cluster: ClusterHash,
        members: Vec<MemberState>,
        records: Vec<BorrowedRecord<'a>>,
    ) -> Self {
        Self {
            format: FORMAT,
            cluster: cluster.0,
            members,
            records,
        }
    }

    /// The node that exported the state.
    pub(crate) fn exporter(&self) -> Option<&NodeIdentity> {
        self.members.first().map(|member| &member.identity)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        bincode::serde::encode_to_vec(self, WIRE).expect("a vector takes any plain value")
    }

    pub(crate) fn decode(cluster: ClusterHash, bytes: &'a [u8]) -> Result<Self, StateError> {
        if bytes.len() > STATE_BYTES_MAX {
            return Err(StateError::TooLarge { bytes: bytes.len() });
        }
        match bytes.first() {
            None => return Err(StateError::Malformed),
            Some(&FORMAT) => {}
            Some(&format) => return Err(StateError::UnknownFormat { format }),
        }
        let (state, length): (Self, usize) = bincode::serde::borrow_decode_from_slice(bytes, WIRE)
            .map_err(|_| StateError::Malformed)?;
        if length != bytes.len() {
            return Err(StateError::Malformed);
        }
        if state.cluster != cluster.0 {
            return Err(StateError::ForeignCluster);
        }
        let members = state.members.len();
        if members > STATE_MEMBERS_MAX {
            return Err(StateError::TooManyMembers { members });
        }
        Ok(state)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        identity::{BootId, NodeId},
        record::{NodeRecord, Phase},
    };

    fn member(index: u64) -> MemberState {
        let addr = ([10, 0, 0, 1], 7946).into();
        let identity = NodeIdentity::new(addr, NodeId(index), BootId(1), 1);
        MemberState::new(identity, 0, Liveness::Suspect)
    }

    fn state(members: u64) -> State<'static> {
        State::new(
            ClusterHash(7),
            (0..members).map(member).collect(),
            Vec::new(),
        )
    }

    #[test]
    fn a_state_survives_encoding_and_other_clusters_reject_it() {
        let bytes = state(3).encode();
        assert_eq!(State::decode(ClusterHash(7), &bytes), Ok(state(3)));
        assert_eq!(
            State::decode(ClusterHash(8), &bytes),
            Err(StateError::ForeignCluster)
        );
        let longer = [bytes.as_slice(), b"x"].concat();
        assert_eq!(
            State::decode(ClusterHash(7), &longer),
            Err(StateError::Malformed)
        );
        for length in 1..bytes.len() {
            let truncated = State::decode(ClusterHash(7), &bytes[..length]);
            assert_eq!(truncated, Err(StateError::Malformed));
        }
        assert_eq!(
            State::decode(ClusterHash(7), b"\x02"),
            Err(StateError::UnknownFormat { format: 2 })
        );
    }

    /// Nodes of other releases must be able to decode the state, so these bytes must not change without a new `FORMAT`.
    #[test]
    fn the_encoding_is_compatible_with_earlier_releases() {
        let record = NodeRecord {
            boot_id: BootId(2),
            bump: 3,
            sequence: 4,
            zone: "z".to_owned(),
            grpc_addr: "g".to_owned(),
            http_addr: "h".to_owned(),
            phase: Phase::Leaving,
            attachment: vec![5],
            ..NodeRecord::of_name("n")
        };
        let state = State::new(ClusterHash(7), vec![member(6)], vec![record.borrowed()]);
        let hex: String = state
            .encode()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert_eq!(
            hex,
            "010701000a000001fb0a1f06010001fb0a1f0101000101fd0a8bae24670faacb020304016e017a01670168020105"
        );
    }

    #[test]
    fn only_updates_that_foca_would_apply_are_new() {
        use Liveness::{Alive, Down, Suspect};
        let at = |incarnation, liveness| MemberState {
            incarnation,
            ..MemberState::new(member(1).identity, 0, liveness)
        };
        assert!(at(0, Alive).is_new_to(None) && at(0, Suspect).is_new_to(None));
        assert!(!at(0, Down).is_new_to(None));
        assert!(!at(1, Alive).is_new_to(Some(&at(1, Alive))));
        assert!(at(2, Alive).is_new_to(Some(&at(1, Suspect))));
        assert!(at(1, Suspect).is_new_to(Some(&at(1, Alive))));
        assert!(!at(0, Suspect).is_new_to(Some(&at(1, Alive))));
        assert!(at(0, Down).is_new_to(Some(&at(9, Suspect))));
        assert!(!at(9, Alive).is_new_to(Some(&at(0, Down))));
        let mut newer = at(0, Alive);
        newer.identity.bump += 1;
        assert!(newer.is_new_to(Some(&at(9, Down))) && !at(9, Down).is_new_to(Some(&newer)));
    }

    #[test]
    fn states_over_their_limits_are_rejected() {
        let large = vec![FORMAT; STATE_BYTES_MAX + 1];
        assert!(matches!(
            State::decode(ClusterHash(7), &large),
            Err(StateError::TooLarge { .. })
        ));
        let many = state(STATE_MEMBERS_MAX as u64 + 1).encode();
        assert!(matches!(
            State::decode(ClusterHash(7), &many),
            Err(StateError::TooManyMembers { .. })
        ));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(512))]
        #[test]
        fn decoding_junk_does_not_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            if let Some(first) = bytes.first_mut() {
                *first = FORMAT;
            }
            prop_assert!(State::decode(ClusterHash(7), &bytes).is_err());
        }
    }
}
