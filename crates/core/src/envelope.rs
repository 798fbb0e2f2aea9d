//! Envelopes: what a key stores for [fills](../../../docs/internals/fills.md) besides its value.
//!
//! An envelope is a string that begins with a mark. The store, the log and replication treat it like any other value. Reads
//! and updates open it: they see the value inside, or no value if the envelope is *hidden*. Any write replaces the envelope,
//! and thus ends its tokens.
//!
//! | bytes | field |
//! |---|---|
//! | 16 | the mark |
//! | 1 | flags: 1 hidden, 2 has a value, 4 the value is text, 8 has a grant |
//! | 8 | [`Envelope::until_millis`] |
//! | 24 | the grant, if any: its first token, its last token, and its end |
//! | rest | the value |
//!
//! Numbers are little endian, and times are in milliseconds of hybrid time.

#[cfg(test)]
mod tests;

use std::{num::NonZeroU64, time::Duration};

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::{
    collections::{flatten, kind_of},
    value::{Class, Form, Retention, Value},
    version::Version,
};

/// Mostly random, so that no value of a client begins with it by chance. No response contains it.
const MARK: &[u8; 16] = b"\xffsc\x9d\x1f\xe4\x7a\xc6\x03\xb8\x52\xd9\x6e\x81\x2b\xf5";
const HIDDEN: u8 = 1;
const HAS_VALUE: u8 = 1 << 1;
const TEXT: u8 = 1 << 2;
const HAS_GRANT: u8 = 1 << 3;
const HEADER_BYTES_MIN: usize = MARK.len() + 9;
const HEADER_BYTES_MAX: usize = HEADER_BYTES_MIN + 24;

/// A token stays valid for this long after its grant has ended, so that a slow caller can still store its value.
const LATE_FILL_MILLIS: u64 = 60_000;

/// A hidden envelope without contents.
pub const HIDDEN_STUB: Value = Value::of_flat(
    Bytes::from_static(
        b"\xffsc\x9d\x1f\xe4\x7a\xc6\x03\xb8\x52\xd9\x6e\x81\x2b\xf5\x01\0\0\0\0\0\0\0\0",
    ),
    Form::Bytes,
);

/// The permission to fill a key: the timestamp of the update that has granted it. Later tokens of a key are higher.
pub type Token = NonZeroU64;

/// The tokens that were granted since the last write of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    first: u64,
    last: u64,
    /// No further token is granted before this time.
    until_millis: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Envelope {
    /// `None` only if the envelope is hidden.
    value: Option<Value>,
    is_hidden: bool,
    /// When a visible value becomes stale, or a hidden one is no longer served.
    until_millis: u64,
    grant: Option<Grant>,
}

/// An update of a key's envelope.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FillChange {
    /// Grants a token for this long, unless the key has a fresh value or a running grant.
    Grant(Duration),
    /// Ends the grant of this token, so that another caller gets the next one.
    Release(Token),
    /// Deletes the value for all reads but those that accept a stale one. These get it for this long.
    Invalidate(Duration),
}

/// A stored value with its expiry.
type Content = (Value, Option<u64>);

/// The flags of a value, if it is an envelope.
#[inline]
fn flags_of(value: &Value) -> Option<u8> {
    let of_header = |header: &[u8]| {
        let flags = *header.strip_prefix(MARK)?.first()?;
        (header.len() >= header_bytes(flags)).then_some(flags)
    };
    match value {
        Value::Flat { bytes, .. } => of_header(bytes),
        Value::Tree(_) if value.is_intent() || kind_of(value).is_some() => None,
        Value::Tree(_) => of_header(&value.slice(0..HEADER_BYTES_MAX)),
    }
}

const fn header_bytes(flags: u8) -> usize {
    match flags & HAS_GRANT {
        0 => HEADER_BYTES_MIN,
        _ => HEADER_BYTES_MAX,
    }
}

#[inline]
pub fn is_envelope(value: &Value) -> bool {
    flags_of(value).is_some()
}

/// Whether a stored value stands for no value.
#[inline]
pub fn is_hidden(value: &Value) -> bool {
    flags_of(value).is_some_and(|it| it & HIDDEN != 0)
}

/// What an ordinary read returns for a stored value.
#[inline]
pub fn visible(stored: Value) -> Option<Value> {
    match Envelope::of(&stored) {
        None => Some(stored),
        Some(envelope) => envelope.visible().cloned(),
    }
}

impl Envelope {
    /// A value that is fresh until a time.
    pub const fn fresh_until(value: Value, until_millis: u64) -> Self {
        Self {
            value: Some(value),
            is_hidden: false,
            until_millis,
            grant: None,
        }
    }

    const fn hidden(value: Option<Value>, until_millis: u64) -> Self {
        Self {
            value,
            is_hidden: true,
            until_millis,
            grant: None,
        }
    }

    /// Opens a stored value. `None` if it is no envelope.
    #[inline]
    pub fn of(stored: &Value) -> Option<Self> {
        flags_of(stored).map(|flags| Self::decode(stored, flags))
    }

    fn decode(stored: &Value, flags: u8) -> Self {
        let has = |flag| flags & flag != 0;
        let mut header = stored.slice(MARK.len() + 1..header_bytes(flags));
        let form = if has(TEXT) { Form::Text } else { Form::Bytes };
        let value = || Value::string(stored.slice(header_bytes(flags)..usize::MAX), form);
        Self {
            value: (has(HAS_VALUE) || !has(HIDDEN)).then(value),
            is_hidden: has(HIDDEN),
            until_millis: header.get_u64_le(),
            grant: has(HAS_GRANT).then(|| Grant {
                first: header.get_u64_le(),
                last: header.get_u64_le(),
                until_millis: header.get_u64_le(),
            }),
        }
    }

    /// The value to store. It is an ordinary entry, so that misses evict no lock and no job.
    pub fn seal(self) -> Value {
        let is_text = (self.value.as_ref()).is_some_and(|it| it.form() == Form::Text);
        let flags = (u8::from(self.is_hidden) * HIDDEN)
            | (u8::from(self.value.is_some()) * HAS_VALUE)
            | (u8::from(is_text) * TEXT)
            | (u8::from(self.grant.is_some()) * HAS_GRANT);
        let retention = Retention {
            class: Class::Ordinary,
            // A store without room must still invalidate a value.
            may_use_reserve: self.is_hidden && self.grant.is_none(),
        };
        let value = self.value.map(flatten).unwrap_or_default();
        let mut bytes = Vec::with_capacity(header_bytes(flags) + value.len());
        bytes.put_slice(MARK);
        bytes.put_u8(flags);
        bytes.put_u64_le(self.until_millis);
        let grant = self.grant.iter();
        (grant.flat_map(|it| [it.first, it.last, it.until_millis]))
            .for_each(|it| bytes.put_u64_le(it));
        bytes.put_slice(&value);
        Value::string(bytes.into(), Form::Bytes).with_retention(retention)
    }

    /// The value that ordinary reads return, even if it is stale.
    pub fn visible(&self) -> Option<&Value> {
        self.value.as_ref().filter(|_| !self.is_hidden)
    }

    /// The size of the value inside, in bytes.
    pub fn value_bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Value::size)
    }

    pub const fn is_fresh(&self, now_millis: u64) -> bool {
        !self.is_hidden && now_millis < self.until_millis
    }

    /// When a hidden value is no longer served. `None` for a visible one.
    pub fn kept_until(&self) -> Option<u64> {
        self.is_hidden.then_some(self.until_millis)
    }

    /// The value for a read that accepts a stale one.
    pub fn stale_value(&self, now_millis: u64) -> Option<&Value> {
        let is_served = !self.is_hidden || now_millis < self.until_millis;
        self.value.as_ref().filter(|_| is_served)
    }

    /// The end of the running grant, if there is one.
    pub fn granted_until(&self, now_millis: u64) -> Option<u64> {
        Some(self.grant?.until_millis).filter(|it| now_millis < *it)
    }

    /// Whether this token was granted since the last write. An earlier token stays valid beside a later one. Otherwise a key
    /// whose loads take longer than a grant would never be filled.
    pub fn accepts(&self, token: Token) -> bool {
        (self.grant).is_some_and(|it| (it.first..=it.last).contains(&token.get()))
    }

    /// The same envelope after a write that keeps the value and its age.
    #[must_use]
    pub fn without_tokens(self) -> Self {
        Self {
            grant: None,
            ..self
        }
    }

    /// The content to store. `expires_at` is the expiry of a visible value. `None` if nothing is left to store.
    fn into_content(mut self, expires_at: Option<u64>, now_millis: u64) -> Option<Content> {
        if !self.is_hidden {
            return Some((self.seal(), expires_at));
        }
        self.value = self.stale_value(now_millis).cloned();
        let value_end = self.value.as_ref().map(|_| self.until_millis);
        let token_end = self.grant.map(|it| it.until_millis + LATE_FILL_MILLIS);
        let end = value_end.max(token_end)?;
        Some((self.seal(), Some(end)))
    }
}

/// The key does not allow a [`FillChange`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotAllowed;

impl FillChange {
    /// The new content of a key, or `None` for a tombstone. `stored` is its live content, and `version` that of the update.
    /// An invalidated value is kept only if it is a string of at most `value_bytes_max`.
    ///
    /// # Errors
    /// [`NotAllowed`]
    pub fn apply(
        self,
        stored: Option<(&Value, Option<u64>)>,
        version: Version,
        value_bytes_max: usize,
    ) -> Result<Option<Content>, NotAllowed> {
        let (now_millis, expires_at) = (version.stamp.millis(), stored.and_then(|it| it.1));
        let expiry = expires_at.unwrap_or(u64::MAX);
        let mut envelope = match stored {
            None => Envelope::hidden(None, 0),
            Some((value, _)) => Envelope::of(value)
                .unwrap_or_else(|| Envelope::fresh_until(value.clone(), u64::MAX)),
        };
        match self {
            Self::Grant(duration) => {
                if envelope.is_fresh(now_millis) || envelope.granted_until(now_millis).is_some() {
                    return Err(NotAllowed);
                }
                let (last, until_millis) = (version.stamp.raw(), version.expiry(duration));
                envelope.grant = Some(Grant {
                    first: envelope.grant.map_or(last, |it| it.first),
                    last,
                    until_millis,
                });
                // The grant would expire with a visible value.
                if !envelope.is_hidden && expiry < until_millis {
                    (envelope.is_hidden, envelope.until_millis) = (true, expiry);
                }
            }
            Self::Release(token) => {
                let grant = envelope.grant.filter(|it| it.last == token.get());
                let grant = grant.ok_or(NotAllowed)?;
                envelope.grant = (grant.first < grant.last).then_some(Grant {
                    until_millis: now_millis,
                    ..grant
                });
            }
            Self::Invalidate(duration) => {
                let end = match envelope.is_hidden {
                    true => envelope.until_millis,
                    false => expiry,
                };
                let is_kept = |it: &Value| kind_of(it).is_none() && it.size() <= value_bytes_max;
                let value = envelope.value.filter(is_kept);
                envelope = Envelope::hidden(value, end.min(version.expiry(duration)));
            }
        }
        Ok(envelope.into_content(expires_at, now_millis))
    }
}
