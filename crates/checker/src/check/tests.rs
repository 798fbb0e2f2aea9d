//! Tests of the checker: it reports each violation under the right invariant, and nothing that is legal.
//!
//! - `reads`, `writes`, `updates`, `once`, `counters`, `excuses`, `nodes`: short histories, in pairs of an illegal history and
//!   a similar legal one
//! - `twin`, `legal`: a small replicated register generates legal histories of every kind, without violations
//! - `planted`: the same register with a bug violates the matching invariant
//! - `mutations`: a wrong reply in a legal history violates the matching invariant
//! - `pairwise`, `linearizable`: slow but simple checkers agree with the real checker on small random histories

mod counters;
mod excuses;
mod legal;
mod linearizable;
mod mutations;
mod nodes;
mod once;
mod pairwise;
mod planted;
mod reads;
mod story;
mod twin;
mod updates;
mod writes;
