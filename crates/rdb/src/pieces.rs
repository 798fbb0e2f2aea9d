//! Output in pieces, so that a large value needs little memory and does not hold up its thread.

use std::iter;

/// The usual size of a piece, in bytes.
pub(super) const PIECE_BYTES: usize = 8 << 10;

/// Each piece takes little time. An empty one stands for work without output.
pub type Pieces<'a> = Box<dyn Iterator<Item = Vec<u8>> + Send + 'a>;

/// `first`, followed by the encodings of the items.
pub(super) fn of_items<'a, T>(
    mut first: Vec<u8>,
    items: impl Iterator<Item = T> + Send + 'a,
    write: impl Fn(T, &mut Vec<u8>) + Send + 'a,
) -> Pieces<'a> {
    let mut items = items.fuse();
    Box::new(iter::from_fn(move || {
        let mut piece = std::mem::take(&mut first);
        while piece.len() < PIECE_BYTES
            && let Some(item) = items.next()
        {
            write(item, &mut piece);
        }
        Some(piece).filter(|it| !it.is_empty())
    }))
}

/// Pieces that depend on a sum, such as their own size. An empty piece precedes them for each term.
pub fn after_sum<'a>(
    terms: impl Iterator<Item = usize> + Send + 'a,
    pieces: impl Fn(usize) -> Pieces<'a> + Send + 'a,
) -> Pieces<'a> {
    let (mut terms, mut sum, mut rest) = (terms.fuse(), 0, None);
    Box::new(iter::from_fn(move || match terms.next() {
        Some(term) => {
            sum += term;
            Some(Vec::new())
        }
        None => rest.get_or_insert_with(|| pieces(sum)).next(),
    }))
}
