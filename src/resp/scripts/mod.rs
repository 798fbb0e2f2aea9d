//! Compiles, caches and interprets Lua scripts. `execute::scripts` supplies the values that a script reads.
//!
//! - `lua`: the interpreter, and the functions that scripts can call.
//! - `cache`: the scripts that a node remembers. `known`: scripts that clients need not load.

pub(super) mod cache;
pub(super) mod known;
pub(super) mod lua;
