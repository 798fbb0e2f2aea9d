//! The record that a node announces in addition to its identity. Every gossip message contains identities, so they have
//! to stay small.
//!
//! Records spread separately: by push-pulls, and as custom broadcasts, which the SWIM library foca appends to its
//! datagrams.
//!
//! Invariant: merging records in any order, also repeatedly, gives the same result.

use serde::{Deserialize, Serialize};

use crate::identity::{BootId, NodeId};

/// Maximum length of a node name in bytes.
pub const NAME_BYTES_MAX: usize = 128;
/// Maximum length of a zone name in bytes.
pub const ZONE_BYTES_MAX: usize = 64;
/// Maximum length of a client address in bytes.
pub const ADDRESS_BYTES_MAX: usize = 128;
/// Maximum size of the attachment in bytes.
pub const ATTACHMENT_BYTES_MAX: usize = 64;

/// The description that a node announces. Of two records of the same node, the one with the higher `(bump, sequence)`
/// wins.
///
/// Do not add or remove fields. Bincode encodes the fields by position, without a field count, and a push-pull
/// contains many records in one vector. Nodes of other releases could therefore not decode the records. To add data,
/// define a new format of the push-pull message in `state.rs`, or a new kind of record. Send it only if all members can
/// read it.
///
/// Older releases treat a member whose `attachment` has an unknown form as a node without a ring. Announce a new form only if
/// all members can read it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Id of the node.
    pub node_id: NodeId,
    /// Boot id to which the record belongs.
    pub boot_id: BootId,
    /// Orders the records of a node across restarts.
    ///
    /// It is initially the start time of the process in milliseconds since the Unix epoch. It is never below the start
    /// time in the node's gossip identity, which rises with each renewal. If the system clock was set back before a
    /// restart, other members may have a record of this node with a higher `bump`. When the node receives that record,
    /// it raises its own `bump` above that value.
    pub bump: u64,
    /// Incremented with every change within one process.
    pub sequence: u64,
    /// Node name. The node id is its hash.
    pub name: String,
    /// Failure domain. Empty if none is configured.
    pub zone: String,
    /// `host:port` for gRPC clients.
    pub grpc_addr: String,
    /// `host:port` for HTTP.
    pub http_addr: String,
    /// Phase of the node.
    pub phase: Phase,
    /// Bytes that the membership layer does not interpret: the node's ring and replica set, or nothing.
    pub attachment: Vec<u8>,
}

/// What a node announces about its participation in the cluster. The phase is part of the record, not of the identity,
/// because foca treats a changed identity as another member. If the phase were in the identity, foca would report a
/// live member as down during each start and each graceful shutdown.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Phase {
    /// The node copies the slots that it will own, but owns none yet.
    Joining,
    /// In the ring.
    Active,
    /// Leaves gracefully, or has left.
    Leaving,
}

impl Phase {
    /// The name in status outputs and logs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Active => "active",
            Self::Leaving => "leaving",
        }
    }
}

/// Why a record is rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordError {
    /// A field exceeds its maximum length.
    #[error("{field} has {bytes} bytes; at most {bytes_max} are allowed")]
    FieldTooLong {
        /// Name of the field.
        field: &'static str,
        /// Length in bytes.
        bytes: usize,
        /// Maximum length in bytes.
        bytes_max: usize,
    },
    /// The node id is not the hash of the name.
    #[error("the node id {node_id} is not the hash of the node name")]
    NameMismatch {
        /// The id that the record claims.
        node_id: NodeId,
    },
}

impl NodeRecord {
    /// A record with only a name.
    #[must_use]
    pub fn of_name(name: &str) -> Self {
        Self {
            node_id: NodeId::of_name(name),
            boot_id: BootId(0),
            bump: 0,
            sequence: 0,
            name: name.to_owned(),
            zone: String::new(),
            grpc_addr: String::new(),
            http_addr: String::new(),
            phase: Phase::Active,
            attachment: Vec::new(),
        }
    }

    /// Checks the lengths of all fields, and that the node id is the hash of the name.
    pub fn validate(&self) -> Result<(), RecordError> {
        self.borrowed().validate()
    }

    /// Whether this record replaces `other` of the same node. The higher `(bump, sequence)` wins. Ties are possible
    /// only if two processes have the same name. Then the content decides, so that all nodes keep the same record.
    #[must_use]
    pub fn supersedes(&self, other: &Self) -> bool {
        self.borrowed().supersedes(other)
    }

    pub(crate) fn borrowed(&self) -> BorrowedRecord<'_> {
        BorrowedRecord {
            node_id: self.node_id,
            boot_id: self.boot_id,
            bump: self.bump,
            sequence: self.sequence,
            name: &self.name,
            zone: &self.zone,
            grpc_addr: &self.grpc_addr,
            http_addr: &self.http_addr,
            phase: self.phase,
            attachment: &self.attachment,
        }
    }
}

/// A [`NodeRecord`] that borrows its text, for example from a datagram. Both have the same encoding. Most received
/// records are already known and need no copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct BorrowedRecord<'a> {
    pub(crate) node_id: NodeId,
    pub(crate) boot_id: BootId,
    pub(crate) bump: u64,
    pub(crate) sequence: u64,
    name: &'a str,
    zone: &'a str,
    grpc_addr: &'a str,
    http_addr: &'a str,
    pub(crate) phase: Phase,
    attachment: &'a [u8],
}

impl BorrowedRecord<'_> {
    pub(crate) fn validate(&self) -> Result<(), RecordError> {
        let lengths = [
            ("name", self.name.len(), NAME_BYTES_MAX),
            ("zone", self.zone.len(), ZONE_BYTES_MAX),
            ("grpc_addr", self.grpc_addr.len(), ADDRESS_BYTES_MAX),
            ("http_addr", self.http_addr.len(), ADDRESS_BYTES_MAX),
            ("attachment", self.attachment.len(), ATTACHMENT_BYTES_MAX),
        ];
        for (field, bytes, bytes_max) in lengths {
            if bytes > bytes_max {
                return Err(RecordError::FieldTooLong {
                    field,
                    bytes,
                    bytes_max,
                });
            }
        }
        if self.node_id == NodeId::of_name(self.name) {
            Ok(())
        } else {
            Err(RecordError::NameMismatch {
                node_id: self.node_id,
            })
        }
    }

    pub(crate) fn supersedes(&self, other: &NodeRecord) -> bool {
        self.order() > other.borrowed().order()
    }

    pub(crate) fn to_record(self) -> NodeRecord {
        NodeRecord {
            node_id: self.node_id,
            boot_id: self.boot_id,
            bump: self.bump,
            sequence: self.sequence,
            name: self.name.to_owned(),
            zone: self.zone.to_owned(),
            grpc_addr: self.grpc_addr.to_owned(),
            http_addr: self.http_addr.to_owned(),
            phase: self.phase,
            attachment: self.attachment.to_owned(),
        }
    }

    fn order(self) -> impl Ord {
        let content = (self.name, self.zone, self.grpc_addr, self.http_addr);
        (
            self.bump,
            self.sequence,
            self.boot_id,
            self.phase,
            content,
            self.attachment,
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn record() -> impl Strategy<Value = NodeRecord> {
        (0..3_u64, 0..3_u64, 0..2_u64, 0..2_u8).prop_map(|(bump, sequence, boot, attachment)| {
            NodeRecord {
                boot_id: BootId(boot),
                bump,
                sequence,
                attachment: vec![attachment],
                ..NodeRecord::of_name("a")
            }
        })
    }

    fn merged(records: &[NodeRecord]) -> NodeRecord {
        let mut kept = records[0].clone();
        for record in records {
            if record.supersedes(&kept) {
                kept = record.clone();
            }
        }
        kept
    }

    proptest! {
        #[test]
        fn merging_in_any_order_gives_the_same_record(records in proptest::collection::vec(record(), 1..8)) {
            let mut backwards = records.clone();
            backwards.reverse();
            backwards.extend(records.clone());
            prop_assert_eq!(merged(&records), merged(&backwards));
        }

        #[test]
        fn owned_and_borrowed_records_have_the_same_encoding(record in record()) {
            let config = bincode::config::standard();
            let owned = bincode::serde::encode_to_vec(&record, config).unwrap();
            prop_assert_eq!(&bincode::serde::encode_to_vec(record.borrowed(), config).unwrap(), &owned);
            let (read, _): (BorrowedRecord<'_>, _) = bincode::serde::borrow_decode_from_slice(&owned, config).unwrap();
            prop_assert_eq!(read.to_record(), record);
        }

        #[test]
        fn a_higher_version_always_supersedes(a in record(), b in record()) {
            if (a.bump, a.sequence) > (b.bump, b.sequence) {
                prop_assert!(a.supersedes(&b) && !b.supersedes(&a));
            }
        }
    }

    #[test]
    fn lengths_and_names_are_checked() {
        let good = NodeRecord {
            zone: "z".repeat(ZONE_BYTES_MAX),
            attachment: vec![0; ATTACHMENT_BYTES_MAX],
            ..NodeRecord::of_name("a")
        };
        assert_eq!(good.validate(), Ok(()));
        let long = NodeRecord {
            zone: "z".repeat(ZONE_BYTES_MAX + 1),
            ..good.clone()
        };
        assert_eq!(
            long.validate(),
            Err(RecordError::FieldTooLong {
                field: "zone",
                bytes: 65,
                bytes_max: 64
            })
        );
        let other = NodeRecord {
            name: "b".to_owned(),
            ..good
        };
        assert!(matches!(
            other.validate(),
            Err(RecordError::NameMismatch { .. })
        ));
    }
}
