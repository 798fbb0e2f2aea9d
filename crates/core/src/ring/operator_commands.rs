//! Commands of operators that concern the whole cluster: which members are permanently lost (`cluster forget`), and
//! when the loss of slots was last accepted (`cluster accept-losses`). With `cluster.on_loss: manual`, slots that have
//! lost their data stay unavailable until an operator accepts the loss. They then start empty.
//!
//! Every node stores all commands that it knows of and sends them in each push-pull, so that nodes that were offline
//! receive them, too. Commands merge by union, in any order and any number of times.

use serde::{Deserialize, Serialize};
use shard_cache_membership::identity::{BootId, NodeId};

use super::RingMember;

/// Maximum number of members that are stored as permanently lost (*forgotten*). Beyond it, the members that were
/// forgotten first are removed from the list.
pub const FORGOTTEN_MAX: usize = 1024;
/// Maximum length of the encoded commands in bytes. Allows for the longest encoding of every integer.
pub const COMMANDS_BYTES_MAX: usize = 32 + 32 * FORGOTTEN_MAX;

const CODEC: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<COMMANDS_BYTES_MAX>,
> = bincode::config::standard().with_limit::<COMMANDS_BYTES_MAX>();

/// All operator commands that a node knows of. Nodes exchange this type. The encoding identifies fields by position, so
/// their order is part of the protocol.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct OperatorCommands {
    /// Sorted by time, then by member.
    forgotten: Vec<Forgotten>,
    /// When the loss of slots was last accepted, in milliseconds since the Unix epoch; 0 for never.
    losses_accepted_millis: u64,
}

/// A member that an operator has declared permanently lost. It may rejoin after a restart, under another boot id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct Forgotten {
    at_millis: u64,
    node_id: NodeId,
    boot_id: BootId,
}

/// Why bytes cannot be decoded as commands.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CommandsError {
    /// Longer than [`COMMANDS_BYTES_MAX`].
    #[error("the operator commands have {length} bytes; at most {COMMANDS_BYTES_MAX} are allowed")]
    TooLong { length: usize },
    /// Truncated, not an encoding of commands, or followed by further bytes.
    #[error("malformed operator commands: {reason}")]
    Malformed { reason: String },
}

impl OperatorCommands {
    pub const fn is_empty(&self) -> bool {
        self.forgotten.is_empty() && self.losses_accepted_millis == 0
    }

    pub fn is_forgotten(&self, member: RingMember) -> bool {
        self.forgotten().any(|forgotten| forgotten == member)
    }

    pub fn forgotten(&self) -> impl Iterator<Item = RingMember> {
        self.forgotten.iter().map(|forgotten| RingMember {
            node_id: forgotten.node_id,
            boot_id: forgotten.boot_id,
        })
    }

    /// When the loss of slots was last accepted, in milliseconds since the Unix epoch; 0 for never.
    pub const fn losses_accepted_millis(&self) -> u64 {
        self.losses_accepted_millis
    }

    /// Declares a member permanently lost under its present boot id.
    pub fn forget(&mut self, member: RingMember, now_millis: u64) {
        self.merge(&Self {
            forgotten: vec![Forgotten {
                at_millis: now_millis,
                node_id: member.node_id,
                boot_id: member.boot_id,
            }],
            losses_accepted_millis: 0,
        });
    }

    /// Accepts the loss of all slots that have lost their data, so that nodes may declare them lost.
    pub fn accept_losses(&mut self, now_millis: u64) {
        // Always above the previous time, so that this counts as a new command even if this node's clock is behind.
        self.losses_accepted_millis = now_millis.max(self.losses_accepted_millis + 1);
    }

    /// Adds the commands that another node knows of. Returns whether any of them is new to this node.
    pub fn merge(&mut self, other: &Self) -> bool {
        let before = self.clone();
        for forgotten in &other.forgotten {
            let known = self.forgotten.iter_mut().find(|known| {
                (known.node_id, known.boot_id) == (forgotten.node_id, forgotten.boot_id)
            });
            match known {
                // The earliest time counts, so that the result does not depend on the order of merges.
                Some(known) => known.at_millis = known.at_millis.min(forgotten.at_millis),
                None => self.forgotten.push(*forgotten),
            }
        }
        self.forgotten.sort_unstable();
        let excess = self.forgotten.len().saturating_sub(FORGOTTEN_MAX);
        self.forgotten.drain(..excess);
        self.losses_accepted_millis = self
            .losses_accepted_millis
            .max(other.losses_accepted_millis);
        *self != before
    }

    /// Encodes the commands in at most [`COMMANDS_BYTES_MAX`] bytes. If there are no commands, the result is empty.
    pub fn encode(&self) -> Vec<u8> {
        if self.is_empty() {
            return Vec::new();
        }
        bincode::serde::encode_to_vec(self, CODEC)
            .expect("integers and vectors of known length always encode")
    }

    /// Decodes what [`encode`](Self::encode) returns.
    ///
    /// # Errors
    /// [`CommandsError`] for anything but exactly one well-formed encoding.
    pub fn decode(bytes: &[u8]) -> Result<Self, CommandsError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let malformed = |reason: String| CommandsError::Malformed { reason };
        if bytes.len() > COMMANDS_BYTES_MAX {
            return Err(CommandsError::TooLong {
                length: bytes.len(),
            });
        }
        let (received, read): (Self, usize) = bincode::serde::decode_from_slice(bytes, CODEC)
            .map_err(|error| malformed(error.to_string()))?;
        if read < bytes.len() {
            return Err(malformed(format!("{} trailing bytes", bytes.len() - read)));
        }
        // `merge` sorts the received members and applies the limit.
        let mut commands = Self::default();
        commands.merge(&received);
        Ok(commands)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn member(node: u64, boot: u64) -> RingMember {
        RingMember {
            node_id: NodeId(node),
            boot_id: BootId(boot),
        }
    }

    fn any_commands() -> impl Strategy<Value = OperatorCommands> {
        let forgotten = prop::collection::vec((0..6u64, 0..3u64, 0..50u64), 0..8);
        (forgotten, 0..5u64).prop_map(|(forgotten, accepted)| {
            let mut commands = OperatorCommands {
                losses_accepted_millis: accepted,
                ..OperatorCommands::default()
            };
            for (node, boot, at) in forgotten {
                commands.forget(member(node, boot), at);
            }
            commands
        })
    }

    #[test]
    fn the_encoding_of_commands_is_compatible_with_earlier_releases() {
        let mut commands = OperatorCommands::default();
        commands.forget(member(4, 5), 6);
        commands.accept_losses(7);
        assert_eq!(commands.encode(), [1, 6, 4, 5, 7]);
    }

    proptest! {
        #[test]
        fn commands_merge_in_any_order_and_any_number_of_times(
            first in any_commands(),
            second in any_commands(),
            third in any_commands(),
        ) {
            let merged = |all: &[&OperatorCommands]| {
                let mut commands = OperatorCommands::default();
                for other in all {
                    commands.merge(other);
                }
                commands
            };
            let expected = merged(&[&first, &second, &third]);
            prop_assert_eq!(&merged(&[&third, &second, &first, &second]), &expected);
            let mut again = expected.clone();
            prop_assert!(!again.merge(&first));
        }

        #[test]
        fn commands_survive_encoding(commands in any_commands()) {
            prop_assert_eq!(OperatorCommands::decode(&commands.encode()).unwrap(), commands);
        }

        #[test]
        fn decoding_junk_does_not_panic(junk in prop::collection::vec(any::<u8>(), 0..64)) {
            if let Ok(commands) = OperatorCommands::decode(&junk) {
                prop_assert!(commands.forgotten.len() <= junk.len());
            }
        }
    }

    #[test]
    fn a_forgotten_member_may_return_under_another_boot_id() {
        let mut commands = OperatorCommands::default();
        commands.forget(member(1, 7), 100);
        assert!(commands.is_forgotten(member(1, 7)));
        assert!(
            !commands.is_forgotten(member(1, 8)),
            "it restarted with empty memory"
        );
    }

    #[test]
    fn the_oldest_are_dropped_beyond_the_limit() {
        let mut commands = OperatorCommands::default();
        for node in 0..=FORGOTTEN_MAX as u64 {
            commands.forget(member(node, 1), node);
        }
        assert_eq!(commands.forgotten().count(), FORGOTTEN_MAX);
        assert!(!commands.is_forgotten(member(0, 1)));
        assert!(commands.encode().len() <= COMMANDS_BYTES_MAX);
    }

    #[test]
    fn accepting_losses_again_is_a_new_command_whatever_the_clock_says() {
        let mut commands = OperatorCommands::default();
        commands.accept_losses(50);
        commands.accept_losses(40);
        assert_eq!(commands.losses_accepted_millis(), 51);
    }
}
