//! Runs Lua scripts like EVAL in Redis 7.0: the same functions, conversions and error messages.
//!
//! - `interpreter`: the interpreter of a thread. `sandbox.lua`: the environment of scripts. `state`: the running
//!   script.
//! - `redis`, `json`, `msgpack`, `structs`, `bits`, `strings`, `tables`, `random`: functions for scripts.
//! - `replies`: converts replies and results. `fields`: table fields that mark the type of a reply. `numbers`: converts
//!   numbers as C does. `patterns`: searches strings.
//! - `call`: calls of these functions. `failure`: their errors. `explanation`: errors that end a script.
//!
//! A script cannot leave anything behind for the next one: all tables that outlive it are read-only, and the random
//! number generator and the settings of the libraries are reset.
//!
//! Lua code, the compiler, searches and conversions are interrupted when the time limit is exceeded. A single
//! instruction or a function of Lua's C library is not. `sandbox.lua` therefore refuses or replaces each such function
//! whose run time the memory limit does not bound.
//!
//! # Known faults of Lua 5.1 and the libraries of Redis
//!
//! `harm_tests` has a test for each row.
//!
//! | fault | protection |
//! |---|---|
//! | the range of `unpack` overflows (CVE-2025-46817) | the sandbox checks the range |
//! | a collection frees the name of a chunk that is being loaded (CVE-2025-49844) | scripts cannot supply the reader, and the name stays on the stack |
//! | scripts change environments or shared metatables (CVE-2025-46818, CVE-2022-24735) | no `getfenv`, `setfenv` or `newproxy`, and read-only tables |
//! | the length of a long-string delimiter overflows (CVE-2025-46819) | the memory limit bounds the text |
//! | crafted bytecode (CVE-2015-4335) | only source text is loaded |
//! | a vararg function with many parameters overflows the stack (CVE-2014-5461) | patched in the crate `lua-src` |
//! | overflows in `cjson`, `cmsgpack`, `struct`, `bit` and replies (CVE-2015-8080, CVE-2018-11218, CVE-2018-11219, CVE-2020-14147, CVE-2021-32626, CVE-2022-24834, CVE-2024-31449) | these parts are safe Rust, with limits on depth and size |
//! | long strings with equal hashes make a script slow | the time limit, which also covers the creation of `ARGV` |

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    clippy::float_cmp,
    reason = "scripts expect the conversions of C"
)]

mod bits;
mod call;
mod explanation;
mod failure;
mod fields;
pub mod fuzzing;
#[cfg(test)]
mod harm_tests;
mod interpreter;
mod json;
mod msgpack;
mod numbers;
mod patterns;
mod random;
mod redis;
mod replies;
mod shebang;
mod state;
mod strings;
mod structs;
mod tables;
#[cfg(test)]
mod tests;

use std::{
    cell::{Cell, RefCell},
    panic::resume_unwind,
    rc::Rc,
};

use bytes::Bytes;
use sha1::{Digest as _, Sha1};

use self::interpreter::Interpreter;
use crate::wire::{parser::Arguments, reply::Reply};

/// The memory that every script may use, in bytes. Its compiled code is not included. The limit also bounds the time of a
/// single instruction, so only a script on a separate thread gets more.
pub const MEMORY_BYTES_MIN: usize = 16 << 20;
const TEXT_BYTES_MAX: usize = 1 << 20;

thread_local! {
    /// The interpreter of this thread. `None` before the first script, and while a script is using it.
    static INTERPRETER: Cell<Option<Interpreter>> = const { Cell::new(None) };
}

/// Executes the commands of a script.
pub trait Host: 'static {
    /// Executes `redis.call` and `redis.pcall`.
    ///
    /// An error is a [`Reply::Error`] with the message that Redis uses in scripts, like "ERR Unknown Redis command
    /// called from script". A [`Reply::Encoded`] must be in RESP3. Return pairs, such as members with their scores, as
    /// [`Reply::Pairs`]. Scripts that use RESP2 expect them as one flat array, but encoded pairs would stay nested
    /// arrays.
    fn call(&mut self, command: Arguments) -> Reply;

    /// Whether the script has exceeded its time limit. Called after every 1000 instructions or an equivalent amount of
    /// work in library functions, which is about every 20 microseconds.
    fn is_over(&self) -> bool;

    /// Whether the script must stop although [`Self::is_over`] is not due, because single operations are slow. Called
    /// after every 100 instructions and before each Rust function, so it must be cheap. It counts no work.
    fn is_overdue(&self) -> bool;

    /// The seed of `math.random`. It differs between the calls of a script, and is the same if one call is retried.
    fn seed(&self) -> u64;

    /// The memory that the script may use beyond `KEYS` and `ARGV`, in bytes.
    fn memory_bytes_max(&self) -> usize {
        MEMORY_BYTES_MIN
    }

    /// Called if the script reaches that limit, even if it catches the error.
    fn note_out_of_memory(&self) {}
}

/// The SHA-1 of a text in lower-case hexadecimal digits.
pub fn digest(text: &[u8]) -> String {
    let nibbles = Sha1::digest(text)
        .into_iter()
        .flat_map(|byte| [byte >> 4, byte & 0xf]);
    nibbles
        .filter_map(|nibble| char::from_digit(nibble.into(), 16))
        .collect()
}

pub struct Script {
    /// The SHA-1 of the text in lower-case hexadecimal digits.
    pub digest: String,
    pub text: Bytes,
}

/// The error of a script, with the text of the reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScriptError(pub String);

/// Converts a failure of the interpreter itself, as opposed to an error in a script.
impl From<mlua::Error> for ScriptError {
    fn from(error: mlua::Error) -> Self {
        Self(format!("ERR the Lua interpreter has failed: {error}"))
    }
}

/// Checks the syntax of a script, as SCRIPT LOAD does.
pub fn check(text: &[u8]) -> Result<(), ScriptError> {
    check_size(text)?;
    let mut interpreter = take_interpreter()?;
    let compiled = interpreter.compile(text).map(|_| ());
    INTERPRETER.set(Some(interpreter));
    compiled
}

/// Whether the first line of a script forbids it to write, like `#!lua flags=no-writes`. The host must then reject
/// commands that write, with "ERR Write commands are not allowed from read-only scripts."
pub fn is_read_only(text: &[u8]) -> bool {
    shebang::parse(text).is_ok_and(|parsed| parsed.is_read_only)
}

/// Whether the first line of a script has the flag `allow-oom`.
pub fn allows_oom(text: &[u8]) -> bool {
    shebang::parse(text).is_ok_and(|parsed| parsed.allows_oom)
}

/// Runs a script. Returns its result and the host. If the host panics, the panic reaches the caller.
pub fn run<H: Host>(
    script: &Script,
    keys: &[Bytes],
    arguments: &[Bytes],
    host: H,
) -> (Result<Reply, ScriptError>, H) {
    let interpreter = check_size(&script.text).and_then(|()| take_interpreter());
    let mut interpreter = match interpreter {
        Ok(interpreter) => interpreter,
        Err(error) => return (Err(error), host),
    };
    let host = Rc::new(RefCell::new(host));
    let result = interpreter.run(script, keys, arguments, Rc::clone(&host) as Rc<_>);
    if let Some(panic) = interpreter.take_panic() {
        resume_unwind(panic);
    }
    INTERPRETER.set(Some(interpreter));
    match Rc::into_inner(host) {
        Some(host) => (result, host.into_inner()),
        None => unreachable!("the interpreter drops the host after each script"),
    }
}

fn check_size(text: &[u8]) -> Result<(), ScriptError> {
    if text.len() <= TEXT_BYTES_MAX {
        return Ok(());
    }
    let message = format!("ERR the script is larger than {TEXT_BYTES_MAX} bytes");
    Err(ScriptError(message))
}

/// Takes the interpreter of this thread, or creates one. The caller puts it back, except after a panic.
fn take_interpreter() -> Result<Interpreter, ScriptError> {
    let interpreter = INTERPRETER.take().map_or_else(Interpreter::new, Ok);
    Ok(interpreter?)
}
