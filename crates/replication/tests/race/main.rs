//! Concurrency tests of the store and the table of pending requests. They run the production code under shuttle's
//! scheduler, which explores interleavings at every lock and atomic. The feature `race` replaces the primitives of
//! `std` with those of shuttle.

mod pending;
mod store;
