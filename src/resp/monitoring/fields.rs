//! The text of a reply to INFO.

use std::fmt::{Display, Write as _};

pub(super) struct Fields(pub(super) String);

impl Fields {
    pub(super) fn add(&mut self, name: impl Display, value: impl Display) {
        write!(self.0, "{name}:{value}\r\n").expect("writing to a String does not fail");
    }

    /// Adds fields that have the same value. Spaces separate their names.
    pub(super) fn add_all(&mut self, value: impl Display, names: &str) {
        names.split(' ').for_each(|name| self.add(name, &value));
    }
}
