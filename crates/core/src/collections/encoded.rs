//! A tree as a flat value, for the kinds that have no packed form: a mark, followed by [`Tree::encode`]. A small value needs
//! less memory in this form.

use bytes::Bytes;

use super::layout::Malformed;
use crate::{
    tree::{Tree, TreeKind},
    value::{Form, Value},
};

const MARK: &[u8] = b"\xffsctree\x01";
/// A larger value becomes a tree, and stays one.
const FLAT_BYTES_MAX: usize = if cfg!(test) { 256 } else { 2048 };

/// The kind of the value's tree, if it is one without a packed form.
#[inline]
pub(super) fn tree_kind(value: &Value) -> Option<TreeKind> {
    let kind = match value {
        Value::Flat { bytes, .. } => {
            TreeKind::of_number((*bytes.strip_prefix(MARK)?.first()?).into())?
        }
        Value::Tree(tree) => tree.kind(),
    };
    matches!(kind, TreeKind::Stream | TreeKind::ExpiringHash).then_some(kind)
}

pub(super) fn read(value: &Value, kind: TreeKind) -> Result<Tree, Malformed> {
    match value {
        _ if tree_kind(value) != Some(kind) => Err(Malformed),
        Value::Flat { bytes, .. } => {
            // Clients can write any flat value, and must not create an intent.
            let tree = Tree::patched(None, &bytes[MARK.len()..]).filter(|it| !it.is_intent());
            tree.ok_or(Malformed)
        }
        Value::Tree(tree) => Ok(tree.clone()),
    }
}

/// `was_tree` is whether the value was read from a tree.
pub(super) fn into_value(tree: Tree, was_tree: bool) -> Value {
    if !stays_flat(&tree, was_tree) {
        return Value::Tree(tree);
    }
    Value::of_flat(encode(&tree), Form::Bytes)
}

pub(super) fn stays_flat(tree: &Tree, was_tree: bool) -> bool {
    !was_tree && tree.bytes() <= FLAT_BYTES_MAX
}

pub(super) fn encode(tree: &Tree) -> Bytes {
    [MARK, &tree.encode()].concat().into()
}
