use proptest::{collection::vec, prelude::*};

use super::{format::put_sized, *};

type Model = Vec<Vec<u8>>;

/// A splice whose position and length are shares of the sequence.
#[derive(Clone, Debug)]
struct Splice {
    at: prop::sample::Index,
    removed: usize,
    entries: Model,
}

fn splices(count: Range<usize>) -> impl Strategy<Value = Vec<Splice>> {
    let entry = prop_oneof![9 => vec(0..4u8, 0..12), 1 => vec(any::<u8>(), 40..200)];
    let entries = prop_oneof![4 => vec(entry.clone(), 0..3), 1 => vec(entry, 0..120)];
    let removed = prop_oneof![8 => 0..3usize, 1 => 0..400usize];
    let splice = (any::<prop::sample::Index>(), removed, entries);
    let splice = splice.prop_map(|(at, removed, entries)| Splice {
        at,
        removed,
        entries,
    });
    vec(splice, count)
}

fn kinds() -> impl Strategy<Value = TreeKind> {
    prop::sample::select(&[TreeKind::Bytes, TreeKind::List, TreeKind::Set][..])
}

fn packed(format: Format, entries: &[Vec<u8>]) -> Vec<u8> {
    let mut packed = Vec::new();
    for entry in entries {
        match format {
            Format::Bytes => packed.extend(entry),
            Format::List | Format::Sorted => put_sized(entry, &mut packed),
        }
    }
    packed
}

/// Applies splices to the first sequence of a tree, and to its model.
fn apply(tree: &mut Tree, model: &mut Model, splices: &[Splice]) {
    let format = tree.kind().format();
    for splice in splices {
        let start = splice.at.index(model.len() + 1);
        let ranks = start..model.len().min(start + splice.removed);
        let packed = packed(format, &splice.entries);
        model.splice(ranks.clone(), format.entries(&packed).map(<[u8]>::to_vec));
        tree.splice(0, ranks, &packed).expect("the splice fits");
        tree.sequences()[0].audit();
    }
}

fn built(kind: TreeKind, splices: &[Splice]) -> (Tree, Model) {
    let (mut tree, mut model) = (Tree::new(kind), Vec::new());
    apply(&mut tree, &mut model, splices);
    (tree, model)
}

fn entries(tree: &Tree) -> Model {
    tree.sequences()[0].iter().map(<[u8]>::to_vec).collect()
}

/// Turns `old` into `new` as a fetch does. Returns the result, and the bytes that the source has sent.
fn rebuilt(old: &Tree, new: &Tree, chunker: Chunker, page_bytes: usize) -> (Tree, usize) {
    let (mut tree, source, mut sent) = (old.clone(), &new.sequences()[0], 0);
    let mut rebuild = Rebuild::new(&tree, 0);
    while rebuild.hash_own(chunker, page_bytes) {}
    while rebuild.rank() < source.len() {
        let encoded = Chunk::encode(&chunker.chunks(source, rebuild.rank(), page_bytes));
        let (chunks, mut fetched) = (Chunk::decode(&encoded).expect("chunks"), Vec::new());
        for ranks in rebuild.missing(&chunks) {
            source.read(ranks, usize::MAX, &mut fetched);
        }
        sent += encoded.len() + fetched.len();
        (rebuild.apply(&mut tree, &chunks, &fetched)).expect("the chunks fit");
    }
    rebuild.finish(&mut tree).expect("the end fits");
    (tree, sent)
}

/// A set of 20 000 entries with 16 bytes each.
fn large_set() -> Tree {
    let entries = Vec::from_iter((0..20_000u128).map(|it| (it * 2).to_be_bytes().to_vec()));
    let mut tree = Tree::new(TreeKind::Set);
    tree.append(0, &packed(Format::Sorted, &entries));
    tree
}

/// Inserts ten entries at distant ranks of [`large_set`].
fn with_ten_more(mut tree: Tree) -> Tree {
    for number in (0..10u128).map(|it| it * 4000 + 1) {
        let entry = number.to_be_bytes().to_vec();
        let (rank, _) = tree.sequences()[0].lower_bound(&entry);
        tree.splice(0, rank..rank, &packed(Format::Sorted, &[entry]));
    }
    tree
}

proptest! {
    #[test]
    fn a_sequence_behaves_like_a_vector(kind in kinds(), splices in splices(0..40), skipped in 0..300usize) {
        let (tree, model) = built(kind, &splices);
        let sequence = &tree.sequences()[0];
        prop_assert_eq!(entries(&tree), model.clone());
        prop_assert!(sequence.iter().rev().skip(skipped).eq(model.iter().rev().skip(skipped)));
        prop_assert!(sequence.iter().step_by(skipped + 1).eq(model.iter().step_by(skipped + 1)));
        let ranks = skipped.min(model.len())..(2 * skipped).min(model.len());
        let pieces = Vec::from_iter(sequence.pieces(ranks.clone())).concat();
        prop_assert_eq!(pieces, packed(kind.format(), &model[ranks]));
    }

    #[test]
    fn a_clone_keeps_its_entries(kind in kinds(), first in splices(1..20), second in splices(1..20)) {
        let (mut tree, mut model) = built(kind, &first);
        let (clone, expected) = (tree.clone(), model.clone());
        apply(&mut tree, &mut model, &second);
        prop_assert_eq!(entries(&clone), expected);
        prop_assert_eq!(entries(&tree), model);
    }

    #[test]
    fn a_search_finds_the_lower_bound(mut model in vec(vec(0..3u8, 0..12), 0..300), probe in vec(0..3u8, 0..12)) {
        model.sort();
        let mut tree = Tree::new(TreeKind::Set);
        tree.append(0, &packed(Format::Sorted, &model));
        let (sequence, rank) = (&tree.sequences()[0], model.partition_point(|it| *it < probe));
        let expected = (rank, model.get(rank).map(Vec::as_slice));
        prop_assert_eq!(sequence.lower_bound(&probe), expected);
        prop_assert_eq!(sequence.seek(None, |it| it < &probe[..]), expected);
    }

    #[test]
    fn differences_and_recordings_restore_a_tree(
        kind in kinds(), first in splices(0..20), second in splices(1..6), is_related: bool,
    ) {
        let (base, model) = built(kind, &first);
        let (start, mut model) = if is_related { (base.clone(), model) } else { built(kind, &[]) };
        let mut tree = start.clone();
        tree.begin_recording();
        apply(&mut tree, &mut model, &second);
        let recorded = tree.end_recording().expect("there was a splice");
        prop_assert_eq!(Tree::patched(Some(start), &recorded), Some(tree.clone()));
        let difference = tree.difference(&base, usize::MAX).expect("there is no limit");
        prop_assert_eq!(tree.difference(&base, difference.len() - 1), None);
        prop_assert_eq!(Tree::patched(Some(base), &difference), Some(tree));
    }

    #[test]
    fn pages_restore_a_tree(kind in kinds(), splices in splices(0..20), page_bytes in 1..300usize) {
        let (mut tree, model) = built(kind, &splices);
        tree.append(1, &packed(kind.format(), &model));
        let (mut copy, mut cursor) = (None, Some(Cursor::default()));
        while let Some(from) = cursor {
            let (page, next) = tree.encode_from(from, page_bytes);
            (copy, cursor) = (Tree::patched(copy, &page), next);
        }
        prop_assert_eq!(copy, Some(tree));
    }

    #[test]
    fn chunks_restore_a_tree(
        kind in kinds(), first in splices(0..20), second in splices(0..8), chunk_bytes in 1..40usize, page_bytes in 1..300usize,
    ) {
        let (old, mut model) = built(kind, &first);
        let mut new = old.clone();
        apply(&mut new, &mut model, &second);
        let (tree, _) = rebuilt(&old, &new, Chunker { chunk_bytes, seed: 1 }, page_bytes);
        tree.sequences()[0].audit();
        prop_assert_eq!(entries(&tree), model);
    }

    #[test]
    fn malformed_changes_leave_a_valid_tree(kind in kinds(), splices in splices(0..5), changes in vec(0..6u8, 0..30)) {
        let (base, _) = built(kind, &splices);
        if let Some(tree) = Tree::patched(Some(base), &changes) {
            tree.sequences().iter().for_each(Sequence::audit);
        }
    }
}

#[test]
fn a_difference_has_only_the_changed_entries() {
    let base = large_set();
    let difference = with_ten_more(base.clone()).difference(&base, usize::MAX);
    assert!(difference.expect("there is no limit").len() <= 10 * 24);
}

#[test]
fn a_rebuild_fetches_only_the_changed_chunks() {
    // The two trees share no memory, like those of two nodes.
    let (old, new) = (large_set(), with_ten_more(large_set()));
    let chunker = Chunker {
        chunk_bytes: 512,
        seed: 1,
    };
    let (tree, sent) = rebuilt(&old, &new, chunker, 10_000);
    assert_eq!(tree, new);
    assert!(sent < new.bytes() / 12, "{sent} of {} bytes", new.bytes());
}

#[test]
fn a_large_tree_is_freed_in_slices() {
    let mut tree = Tree::new(TreeKind::Bytes);
    tree.append(0, &vec![0; 2 << 20]);
    drop(tree);
    assert!(
        std::iter::repeat_with(free_garbage)
            .take_while(|waiting| *waiting > 0)
            .count()
            > 1
    );
}
