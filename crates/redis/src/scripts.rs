//! Compiles, caches and interprets Lua scripts. The node supplies the values that a script reads.
//!
//! - `lua`: the interpreter, and the functions that scripts can call.
//! - `cache`: the scripts that a node remembers.

pub mod cache;
pub mod lua;
