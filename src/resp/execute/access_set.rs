//! Which commands of a pipeline must wait for each other.

/// The kind of the writes in a *run*. They start together, and become visible in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::resp) enum RunKind {
    Set,
    Update,
}

/// Which earlier commands on other keys a command must not overtake.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::resp) enum Order {
    /// It neither waits for them nor holds them up.
    #[default]
    Free,
    /// It can join a run of this kind, and waits for all other writes.
    Run(RunKind),
    Always,
}

impl Order {
    /// Whether a command must wait for an earlier one.
    pub(in crate::resp) fn follows(self, earlier: Self) -> bool {
        self != Self::Free && earlier != Self::Free && (self != earlier || self == Self::Always)
    }
}

/// The keys that a command accesses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::resp) enum AccessSet {
    Empty,
    /// The key with this hash.
    Key {
        hash: u64,
        is_write: bool,
    },
    /// A published message. Conflicts with commands on keys, so that subscribers see the effects of earlier commands.
    Message,
    /// Several keys, or all. Conflicts with every command that accesses a key or publishes.
    Many,
}

impl AccessSet {
    /// Whether the later one of two commands must wait for the earlier one.
    pub(in crate::resp) const fn conflicts_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Empty, _) | (_, Self::Empty) | (Self::Message, Self::Message) => false,
            (Self::Many | Self::Message, _) | (_, Self::Many | Self::Message) => true,
            (
                Self::Key { hash, is_write },
                Self::Key {
                    hash: other,
                    is_write: is_other_write,
                },
            ) => hash == other && (is_write || is_other_write),
        }
    }
}
