//! Estimates the memory that only a given set of sequences keeps allocated.

use std::{collections::HashMap, sync::Arc};

use super::{Node, Sequence, Subtree};

/// Counts the references that the added sequences have to their nodes.
#[derive(Default)]
pub(in crate::tree) struct Census {
    /// By the address of the node. Omits nodes with only one reference.
    references: HashMap<usize, usize>,
}

impl Census {
    /// Returns the bytes of entries that dropping this sequence would free, after those that were added before.
    pub(in crate::tree) fn add(&mut self, sequence: &Sequence) -> usize {
        sequence.root().map_or(0, |root| self.visit(root))
    }

    fn visit(&mut self, subtree: &Subtree) -> usize {
        let all = match &subtree.node {
            Node::Leaf(leaf) => Arc::strong_count(leaf),
            Node::Inner(children) => Arc::strong_count(children),
        };
        if all > 1 {
            let seen = self.references.entry(subtree.address()).or_default();
            *seen += 1;
            if *seen != all {
                return 0;
            }
        }
        match subtree.children() {
            [] => subtree.bytes,
            // One leaf stands for its siblings, because each leaf costs a cache miss.
            [leaf, ..] if matches!(leaf.node, Node::Leaf(_)) => {
                usize::from(self.visit(leaf) > 0) * subtree.bytes
            }
            children => children.iter().map(|it| self.visit(it)).sum(),
        }
    }
}
