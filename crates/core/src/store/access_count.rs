//! What owners tell each other about popular values.

use super::entry::Position;
use crate::key::Slot;

/// The access count of a *popular* value, which is one that clients have used since its first write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AccessCount {
    /// See `Store::place_of`.
    pub position: u64,
    /// From 1 to 7.
    pub count: u8,
}

impl AccessCount {
    pub const fn slot(self) -> Slot {
        Position(self.position).slot()
    }
}

/// What an owner lacks of a popular value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lacking {
    /// It has a ghost, and accepts a write-back.
    Value,
    /// Its mark may cover the value. It then accepts only a new version.
    ValueAndGhost,
}
