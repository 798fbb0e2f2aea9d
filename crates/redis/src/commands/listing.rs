//! Replies that list a range of a collection. A large one is [`Streamed`].

use super::entry::Entry;
use crate::{
    collections::Collection,
    tree::Tree,
    wire::{
        reply::Reply,
        reply::streamed::{Elements, STREAMED_BYTES_MIN, Shape, Streamed},
    },
};

/// `listed!(entry, Array, count, |list| items)` is a `Reply::Array` of `count` items. `list` is a variable with the
/// collection of `entry`, and `items` an iterator over it.
macro_rules! listed {
    ($entry:expr, $variant:ident, $count:expr, |$collection:ident| $items:expr) => {{
        use $crate::commands::listing::{Item, large_part, streamed};
        let count = $count;
        match large_part($entry, count) {
            None => {
                let (mut items, $collection) = (Vec::with_capacity(count), &$collection);
                items.extend($items);
                Reply::$variant(items)
            }
            Some((tree, bytes)) => streamed(
                $entry,
                tree,
                $crate::wire::reply::streamed::Shape::$variant(count),
                bytes,
                &$collection,
                move |$collection| Box::new($items.flat_map(Item::elements)),
            ),
        }
    }};
}
pub(super) use listed;

/// An element of a reply, or a pair of them.
pub(super) trait Item {
    fn value_bytes(&self) -> usize;

    fn elements(self) -> impl Iterator<Item = Reply> + Send;
}

impl Item for Reply {
    fn value_bytes(&self) -> usize {
        Self::value_bytes(self)
    }

    fn elements(self) -> impl Iterator<Item = Reply> + Send {
        std::iter::once(self)
    }
}

impl Item for (Reply, Reply) {
    fn value_bytes(&self) -> usize {
        self.0.value_bytes() + self.1.value_bytes()
    }

    fn elements(self) -> impl Iterator<Item = Reply> + Send {
        [self.0, self.1].into_iter()
    }
}

/// The entry's tree and the mean size of this many elements, if their reply should be streamed.
pub(super) fn large_part(entry: &Entry, count: usize) -> Option<(&Tree, usize)> {
    let tree = entry.raw()?.tree()?;
    let elements = &tree.sequences()[0];
    let bytes = count * elements.bytes().div_ceil(elements.len().max(1));
    (bytes > STREAMED_BYTES_MIN).then_some((tree, bytes))
}

/// Lists a snapshot of the entry's collection, which has the type of `_collection`.
pub(super) fn streamed<T: Collection + Send + Sync + 'static>(
    entry: &Entry,
    tree: &Tree,
    shape: Shape,
    bytes: usize,
    _collection: &T,
    elements: impl Fn(&T) -> Elements<'_> + Send + Sync + 'static,
) -> Reply {
    let open = |value| {
        T::read(&value)
            .unwrap_or_default()
            .at(entry.context().now_millis)
    };
    Streamed::reply(tree, shape, bytes, open, elements)
}
