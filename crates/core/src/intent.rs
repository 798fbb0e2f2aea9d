//! Intents and decisions, the records of transactions. `docs/internals/transactions.md` has the rules and the format.
//!
//! An *intent* holds the old and the new value of a key until its transaction is decided. It is a tree whose first two
//! sequences are the old value. Its third sequence has a header and the new value. Patches, fetches and the log thus
//! treat an intent like any large value, and a change of one element stays small.

#[cfg(test)]
mod tests;

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::{
    key::{Database, Key},
    patch,
    tree::{INTENT_SEQUENCE, Tree, TreeKind, changes_to_intent},
    value::{Class, Form, Retention, STEP_BYTES, Value, tree_of},
    version::{Stamp, Version},
};

const HEADER_BYTES: usize = 42;
const OUTLINE_BYTES: usize = 20;

/// The flags of a header.
const HAS_OLD: u8 = 1;
const OLD_IS_FLAT: u8 = 1 << 1;
const GROWS: u8 = 1 << 2;
/// The next two bits of the flags have the class of the old value, and the last three the retention of the new value.
const OLD_CLASS_SHIFT: u32 = 3;
const NEW_RETENTION_SHIFT: u32 = 5;

/// How the new value is encoded.
const NO_VALUE: u8 = 0;
const FLAT_TEXT: u8 = 1;
const FLAT_BYTES: u8 = 2;
const WHOLE_TREE: u8 = 3;
const CHANGES: u8 = 4;

/// A value, and its expiry in hybrid milliseconds.
pub type Content = (Value, Option<u64>);

/// Identifies one attempt of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionId {
    /// Names the decision record. No other record has this name.
    pub record: Version,
    /// Counts the transactions of the decision record, from 1.
    pub number: u64,
}

impl TransactionId {
    /// The id before the first transaction of a new record. `unique` is a new version of its creator.
    pub const fn of_new_record(unique: Version) -> Self {
        Self {
            record: scrambled(unique),
            number: 0,
        }
    }

    /// The process id of the node that has created the record.
    pub const fn creator(self) -> u64 {
        scrambled(self.record).writer
    }

    pub fn decision_key(self) -> Key {
        let mut name = Vec::with_capacity(16);
        put_version(&mut name, self.record);
        Key::new(Database::of_decision(&name))
    }
}

/// Mixes the stamp into the writer, and is its own inverse. The names of a process thus reach all slots, even if its id
/// contains a hash tag.
const fn scrambled(version: Version) -> Version {
    let mask = version.stamp.raw().wrapping_mul(0x9e37_79b9_7f4a_7c15);
    Version::new(version.stamp, version.writer ^ mask)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Committed,
    Aborted,
    /// The decision record is missing. The transaction may have been acknowledged, so its intents count as committed.
    Lost,
}

/// The value of a decision record: the outcome of its last transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Decision {
    pub number: u64,
    pub is_committed: bool,
}

impl Decision {
    pub fn encode(self) -> Value {
        let mut bytes = self.number.to_le_bytes().to_vec();
        bytes.push(self.is_committed.into());
        let (bytes, form) = (bytes.into(), Form::Bytes);
        Value::of_flat(bytes, form)
    }

    pub fn decode(value: &Value) -> Option<Self> {
        let mut bytes = &value.flat()?[..];
        Some(Self {
            number: bytes.try_get_u64_le().ok()?,
            is_committed: bytes.try_get_u8().ok()? != 0,
        })
    }

    /// The outcome of the transaction with this number. `None` if it is undecided.
    ///
    /// A decision record is reused only after all intents of its transaction are resolved. An intent with a lower number
    /// is therefore an outdated copy, or belongs to an aborted transaction.
    pub fn outcome_of(stored: Option<Self>, number: u64) -> Option<Outcome> {
        match stored {
            None => Some(Outcome::Lost),
            Some(it) if it.number < number => None,
            Some(it) if it.number == number && it.is_committed => Some(Outcome::Committed),
            Some(_) => Some(Outcome::Aborted),
        }
    }
}

/// The value of a reply record, which lets a node forward transactions to the sequencer exactly once. It begins like a
/// [`Decision`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplyRecord {
    /// Forwards up to this number are executed or fenced.
    pub number: u64,
    /// The encoded results of the forward with this number. `None` if it was fenced.
    pub replies: Option<Bytes>,
}

impl ReplyRecord {
    pub fn encode(&self) -> Value {
        let replies = self.replies.as_deref();
        let parts = [
            &self.number.to_le_bytes()[..],
            &[replies.is_some().into()],
            replies.unwrap_or_default(),
        ];
        Value::of_flat(parts.concat().into(), Form::Bytes)
    }

    pub fn decode(value: &Value) -> Option<Self> {
        let mut bytes = value.flat()?.clone();
        let (number, has_replies) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u8().ok()? != 0);
        Some(Self {
            number,
            replies: has_replies.then_some(bytes),
        })
    }
}

/// What a coordinator must know of a large old value to build an intent without that value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outline {
    /// Whether the value is itself an intent.
    pub is_intent: bool,
    is_flat: bool,
    kind: TreeKind,
    pub expires_at: Option<u64>,
    memory_bytes: u64,
    class: Class,
}

impl Outline {
    pub fn of(value: &Value, expires_at: Option<u64>) -> Self {
        Self {
            is_intent: value.is_intent(),
            is_flat: value.flat().is_some(),
            kind: (value.tree()).map_or_else(|| value.form().tree_kind(), Tree::kind),
            expires_at,
            memory_bytes: value.memory_bytes() as u64,
            class: value.class(),
        }
    }

    pub fn encode(self) -> Bytes {
        let mut out = Vec::with_capacity(OUTLINE_BYTES);
        out.extend([self.is_intent.into(), self.is_flat.into(), self.kind as u8]);
        out.put_u64_le(self.expires_at.unwrap_or(0));
        out.put_u64_le(self.memory_bytes);
        out.push(self.class as u8);
        out.into()
    }

    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        Some(Self {
            is_intent: bytes.try_get_u8().ok()? != 0,
            is_flat: bytes.try_get_u8().ok()? != 0,
            kind: TreeKind::of_number(bytes.try_get_u8().ok()?.into())?,
            expires_at: take_expiry(&mut bytes)?,
            memory_bytes: bytes.try_get_u64_le().ok()?,
            // Release 1.0.0 sends no class.
            class: Class::of_bits(bytes.try_get_u8().unwrap_or(0)),
        })
    }

    /// The changes of a patch that turns the outlined value into an intent.
    pub fn changes_to_intent(self, id: TransactionId, new: Option<&Content>) -> Vec<u8> {
        changes_to_intent(self.kind, &encode(id, Some(self), None, new))
    }
}

/// An intent with its decoded header.
pub struct Intent<'a> {
    tree: &'a Tree,
    pub id: TransactionId,
    flags: u8,
    new_encoding: u8,
    old_expires_at: Option<u64>,
    new_expires_at: Option<u64>,
}

impl<'a> Intent<'a> {
    /// Builds the value of an intent.
    pub fn build(id: TransactionId, old: Option<&Content>, new: Option<&Content>) -> Value {
        let mut tree = match old {
            None => Tree::new(TreeKind::Bytes),
            Some((Value::Flat { bytes, form, .. }, _)) => tree_of(bytes, *form),
            Some((Value::Tree(tree), _)) => tree.clone(),
        };
        let outline = old.map(|(value, expires_at)| Outline::of(value, *expires_at));
        for step in encode(id, outline, old.map(|it| &it.0), new).chunks(STEP_BYTES) {
            tree.append(INTENT_SEQUENCE, step);
        }
        Value::Tree(tree).with_retention(Retention::ORDINARY)
    }

    /// `None` if the value is no intent, or if its header is malformed.
    pub fn of(value: &'a Value) -> Option<Self> {
        let tree = value.tree().filter(|it| it.is_intent())?;
        let mut header = Vec::with_capacity(HEADER_BYTES);
        tree.sequences()[INTENT_SEQUENCE].read(0..HEADER_BYTES, usize::MAX, &mut header);
        let mut header = header.get(..HEADER_BYTES)?;
        let (flags, new_encoding) = (header.get_u8(), header.get_u8());
        let record = Version::new(Stamp::from_raw(header.get_u64_le()), header.get_u64_le());
        let number = header.get_u64_le();
        Some(Self {
            tree,
            id: TransactionId { record, number },
            flags,
            new_encoding,
            old_expires_at: take_expiry(&mut header)?,
            new_expires_at: take_expiry(&mut header)?,
        })
    }

    /// Whether the new value needs more memory than the old one.
    pub const fn grows(&self) -> bool {
        self.flags & GROWS != 0
    }

    pub const fn new_retention(&self) -> Retention {
        Retention::of_bits(self.flags >> NEW_RETENTION_SHIFT)
    }

    /// What replaces the intent after this outcome. `None` is a tombstone.
    pub fn resolved(&self, outcome: Outcome) -> Option<Content> {
        match outcome {
            Outcome::Committed | Outcome::Lost => {
                let value = self.new_value()?.with_class(self.new_retention().class);
                Some((value, self.new_expires_at))
            }
            Outcome::Aborted => {
                let class = Class::of_bits(self.flags >> OLD_CLASS_SHIFT);
                Some((self.old_value()?.with_class(class), self.old_expires_at))
            }
        }
    }

    fn old_value(&self) -> Option<Value> {
        if self.flags & HAS_OLD == 0 {
            return None;
        }
        let mut tree = self.tree.clone();
        let len = tree.sequences()[INTENT_SEQUENCE].len();
        tree.splice(INTENT_SEQUENCE, 0..len, &[])?;
        let value = Value::Tree(tree);
        if self.flags & OLD_IS_FLAT == 0 {
            return Some(value);
        }
        let (bytes, form) = (value.slice(0..usize::MAX), value.form());
        Some(Value::of_flat(bytes, form))
    }

    fn new_value(&self) -> Option<Value> {
        let sequence = &self.tree.sequences()[INTENT_SEQUENCE];
        let mut bytes = Vec::with_capacity(sequence.len());
        sequence.read(HEADER_BYTES..sequence.len(), usize::MAX, &mut bytes);
        let form = match self.new_encoding {
            FLAT_TEXT => Form::Text,
            FLAT_BYTES => Form::Bytes,
            WHOLE_TREE => return Tree::patched(None, &bytes).map(Value::Tree),
            CHANGES => return patch::patched(self.old_value()?, &bytes),
            _ => return None,
        };
        let bytes = bytes.into();
        Some(Value::of_flat(bytes, form))
    }
}

/// The header and the new value. With the old value, the new one is encoded as its changes if these are shorter.
fn encode(
    id: TransactionId,
    outline: Option<Outline>,
    old: Option<&Value>,
    new: Option<&Content>,
) -> Vec<u8> {
    let value = new.map(|it| &it.0);
    let changes =
        (old.zip(value)).and_then(|(old, new)| patch::changes_between(old, new, usize::MAX));
    let (encoding, bytes): (u8, Bytes) = match (changes, value) {
        (_, None) => (NO_VALUE, Bytes::new()),
        (Some(changes), _) => (CHANGES, changes.into()),
        (None, Some(Value::Tree(tree))) => (WHOLE_TREE, tree.encode().into()),
        (None, Some(Value::Flat { bytes, form, .. })) => match form {
            Form::Text => (FLAT_TEXT, bytes.clone()),
            Form::Bytes => (FLAT_BYTES, bytes.clone()),
        },
    };
    let grows = value.map(|it| it.memory_bytes() as u64) > outline.map(|it| it.memory_bytes);
    let old_flags = outline.map_or(0, |it| {
        HAS_OLD | (u8::from(it.is_flat) * OLD_IS_FLAT) | ((it.class as u8) << OLD_CLASS_SHIFT)
    });
    let new_flags = value.map_or(0, |it| it.retention().bits() << NEW_RETENTION_SHIFT);
    let mut out = Vec::with_capacity(HEADER_BYTES + bytes.len());
    out.extend([old_flags | new_flags | (u8::from(grows) * GROWS), encoding]);
    put_version(&mut out, id.record);
    out.put_u64_le(id.number);
    out.put_u64_le(outline.and_then(|it| it.expires_at).unwrap_or(0));
    out.put_u64_le(new.and_then(|it| it.1).unwrap_or(0));
    out.extend_from_slice(&bytes);
    out
}

fn put_version(out: &mut Vec<u8>, version: Version) {
    out.put_u64_le(version.stamp.raw());
    out.put_u64_le(version.writer);
}

/// `None` if the bytes end, and `Some(None)` for a value that never expires.
fn take_expiry(bytes: &mut &[u8]) -> Option<Option<u64>> {
    let at = bytes.try_get_u64_le().ok()?;
    Some((at > 0).then_some(at))
}
