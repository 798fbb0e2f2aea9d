//! A collection while it is read. If it exceeds a limit, the builder drops it, and the reader skips the rest.

use std::io::Read;

use super::{Contents, Error, Settings, Skipped, input::Input};
use crate::collections::Collection;

/// What an element counts besides its bytes.
const ELEMENT_OVERHEAD_BYTES: usize = 8;

pub(super) struct Builder<T> {
    collection: Result<T, Skipped>,
    bytes: usize,
    bytes_max: usize,
    element_bytes_max: usize,
}

impl<T: Collection> Builder<T> {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            collection: Ok(T::default()),
            bytes: 0,
            bytes_max: settings.bytes_max,
            element_bytes_max: settings.element_bytes_max,
        }
    }

    pub(super) const fn is_dropped(&self) -> bool {
        self.collection.is_err()
    }

    /// Reads a string. `None` if the collection is dropped, or must be because the string is too large.
    pub(super) fn string(
        &mut self,
        input: &mut Input<impl Read>,
    ) -> Result<Option<Vec<u8>>, Error> {
        let string = input.string(if self.is_dropped() {
            0
        } else {
            self.bytes_max.saturating_sub(self.bytes)
        })?;
        if string.is_none() && !self.is_dropped() {
            self.collection = Err(Skipped::Large {
                bytes_max: self.bytes_max,
            });
        }
        Ok(string.filter(|_| !self.is_dropped()))
    }

    /// Adds an element of this size.
    pub(super) fn add<U>(&mut self, size: usize, add: impl FnOnce(&mut T) -> U) {
        self.bytes += size + ELEMENT_OVERHEAD_BYTES;
        match &mut self.collection {
            Ok(_) if self.bytes > self.bytes_max => {
                self.collection = Err(Skipped::Large {
                    bytes_max: self.bytes_max,
                })
            }
            Ok(_) if size > self.element_bytes_max => {
                self.collection = Err(Skipped::LargeElement {
                    size,
                    max: self.element_bytes_max,
                })
            }
            Ok(collection) => drop(add(collection)),
            Err(_) => {}
        }
    }

    /// Counts bytes that were read and are not kept. The time to read a value then has the same bound as its size.
    pub(super) const fn discard(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// `may_be_empty` is whether the value exists without elements.
    pub(super) fn finish(self, may_be_empty: bool) -> Contents {
        match self.collection {
            Ok(collection) if collection.is_empty() && !may_be_empty => Contents::Empty,
            Ok(collection) => Contents::Value(collection.into_value()),
            Err(skipped) => Contents::Skipped(skipped),
        }
    }
}
