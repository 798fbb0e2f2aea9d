//! State that the Rust functions of a Lua interpreter share: the limits and settings of the running script, and the
//! `Host` that executes its Redis commands.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    time::Duration,
};

use mlua::{Function, Lua};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Host, MEMORY_BYTES_MIN,
    failure::{Failure, SANDBOX},
    fields::Fields,
};
use crate::{clock::thread_cpu_time, overload::scratch::Reservation, wire::reply::Protocol};

/// The state of `math.random` has 48 bits.
pub(super) const RANDOM_MASK: u64 = (1 << 48) - 1;
/// Units of work that Rust functions do between two checks of a script's time and memory limits. This work takes about
/// 20 microseconds. Lua code is checked at a similar interval.
const UNITS: u32 = 5_000;
/// Cost in units of work of one searched byte, one copied element of a list, one converted value, and one command.
pub(super) const BYTE: u32 = 1;
pub(super) const ELEMENT: u32 = 5;
pub(super) const VALUE: u32 = 25;
pub(super) const COMMAND: u32 = 250;
/// Bytes that are copied or hashed for one unit of work.
const COPIED_BYTES: usize = 64;

/// Garbage is collected after Rust functions have raised errors with this many bytes of messages. The messages are
/// outside the memory of the interpreter, so they would not trigger a collection.
const ERROR_BYTES_MAX: usize = 2 << 20;

/// If the interpreter or a string of a Rust function exceeds `LARGE_BYTES`, the script reserves `RESERVED_FACTOR` times
/// that size, or its base limit: for its memory, the strings of Rust functions, and one command or result.
const LARGE_BYTES: usize = 2 << 20;
const RESERVED_FACTOR: usize = 3;

const PCALL: &str = "local pcall = pcall
    local function first(f, ...) return ((f or nil)(...)) end
    return function(...) return pcall(first, ...) end";

/// The state of the running script. It is reset before each script.
pub(super) struct State {
    host: RefCell<Option<Rc<RefCell<dyn Host>>>>,
    /// The protocol that the script has selected with `redis.setresp`.
    pub(super) protocol: Cell<Protocol>,
    /// The state of `math.random`.
    pub(super) random: Cell<u64>,
    /// A panic in a function that the script has called.
    pub(super) panic: Cell<Option<Box<dyn Any + Send>>>,
    /// Units of work since the time and memory limits were last checked.
    units: Cell<u32>,
    /// The script's limit for its memory, and for the strings that Rust functions are building, in bytes.
    pub(super) bytes_max: Cell<usize>,
    /// Bytes that the interpreter may use.
    memory_limit: Cell<usize>,
    /// Set when the time limit is exceeded. All further checks then fail.
    is_stopped: Cell<bool>,
    /// While a script is compiled: the CPU time of the thread at which the compiler is stopped.
    compile_deadline: Cell<Option<Duration>>,
    /// Size of the unfinished strings of Rust functions that are waiting for a Lua function, in bytes.
    suspended_bytes: Cell<usize>,
    /// Size of the error messages since the last collection that they caused, in bytes.
    error_bytes: Cell<usize>,
    reservation: RefCell<Reservation>,
    /// The function `next` of the standard library.
    pub(super) next: Function,
    /// `pcall`, with only the first result of the function. See `PACKED` in `sandbox.lua`.
    pub(super) pcall: Function,
    pub(super) fields: Fields,
}

impl State {
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(Self {
            host: RefCell::default(),
            protocol: Cell::default(),
            random: Cell::default(),
            panic: Cell::default(),
            units: Cell::default(),
            bytes_max: Cell::new(MEMORY_BYTES_MIN),
            memory_limit: Cell::default(),
            is_stopped: Cell::default(),
            compile_deadline: Cell::default(),
            suspended_bytes: Cell::default(),
            error_bytes: Cell::default(),
            reservation: RefCell::default(),
            next: lua.globals().get("next")?,
            pcall: lua.load(PCALL).set_name(SANDBOX).eval()?,
            fields: Fields::new(lua)?,
        })
    }

    /// Prepares a run of a script. Its memory is unlimited until [`Self::limit_memory`] is called.
    pub(super) fn begin(&self, host: Rc<RefCell<dyn Host>>) {
        // Adjacent seeds give unrelated states.
        let seed = host.borrow().seed().to_le_bytes();
        self.random.set(xxh3_64(&seed) & RANDOM_MASK);
        self.bytes_max
            .set(host.borrow().memory_bytes_max().max(MEMORY_BYTES_MIN));
        self.host.replace(Some(host));
        self.protocol.set(Protocol::Resp2);
        self.memory_limit.set(usize::MAX);
    }

    /// Prepares a compilation that may take this much CPU time.
    pub(super) fn begin_compilation(&self, time: Duration) {
        self.compile_deadline.set(Some(thread_cpu_time() + time));
    }

    /// Limits the interpreter to the memory that it uses now, plus the memory of one script.
    pub(super) fn limit_memory(&self, lua: &Lua) -> mlua::Result<()> {
        let limit = lua.used_memory() + self.bytes_max.get();
        self.memory_limit.set(limit);
        lua.set_memory_limit(limit).map(|_| ())
    }

    /// Ends a run or a compilation.
    pub(super) fn end(&self) {
        self.host.replace(None);
        self.bytes_max.set(MEMORY_BYTES_MIN);
        self.is_stopped.set(false);
        self.compile_deadline.set(None);
        self.reservation.take();
    }

    /// Notes that the script holds this many bytes in one place. If that is much, the node evicts no entries for it.
    pub(super) fn note_memory(&self, bytes: usize) {
        if bytes > LARGE_BYTES {
            self.reservation
                .borrow_mut()
                .raise_to(RESERVED_FACTOR * bytes.clamp(MEMORY_BYTES_MIN, self.bytes_max.get()));
        }
    }

    pub(super) fn note_out_of_memory(&self) {
        if let Some(host) = self.host() {
            host.borrow().note_out_of_memory();
        }
    }

    /// The host of the running script. `None` while no script runs.
    pub(super) fn host(&self) -> Option<Rc<RefCell<dyn Host>>> {
        self.host.borrow().clone()
    }

    fn stop_if(&self, is_late: bool) -> Result<(), Failure> {
        if is_late || self.is_stopped.get() {
            self.is_stopped.set(true);
            return Err(Failure::Stopped);
        }
        Ok(())
    }

    /// Counts the work between two regular checks, and fails if the time limit is exceeded.
    pub(super) fn count_interval(&self) -> Result<(), Failure> {
        let host = self.host.borrow();
        self.stop_if(host.as_ref().is_some_and(|host| host.borrow().is_over()))
    }

    /// Fails if the script or the compiler has used too much CPU time. Counts no work.
    fn check_time(&self) -> Result<(), Failure> {
        self.stop_if(match (&*self.host.borrow(), self.compile_deadline.get()) {
            (Some(host), _) => host.borrow().is_overdue(),
            (None, deadline) => deadline.is_some_and(|end| thread_cpu_time() > end),
        })
    }

    /// Counts work that a Rust function does for the script. After every `UNITS` units, checks the script's time and
    /// memory limits, and fails if one is exceeded.
    pub(super) fn spend(&self, lua: &Lua, units: u32) -> Result<(), Failure> {
        let units = self.units.get().saturating_add(units);
        if units < UNITS {
            self.units.set(units);
            return Ok(());
        }
        self.units.set(0);
        self.count_interval()?;
        self.note_memory(lua.used_memory());
        if self.free_bytes(lua) == 0 {
            return Err(out_of_memory());
        }
        Ok(())
    }

    /// As [`Self::spend`], for a copy of this many bytes.
    pub(super) fn spend_on_copy(&self, lua: &Lua, bytes: usize) -> Result<(), Failure> {
        self.spend(lua, u32::try_from(bytes / COPIED_BYTES).unwrap_or(u32::MAX))
    }

    /// Fails if a Rust function may not build a string of this size.
    pub(super) fn check_output(&self, bytes: usize) -> Result<(), Failure> {
        self.note_memory(bytes);
        if bytes.saturating_add(self.suspended_bytes.get()) > self.bytes_max.get() {
            return Err(out_of_memory());
        }
        Ok(())
    }

    /// Appends to a string that a Rust function builds, unless the string would become too large.
    pub(super) fn append(&self, output: &mut Vec<u8>, bytes: &[u8]) -> Result<(), Failure> {
        self.check_output(output.len() + bytes.len())?;
        output.extend_from_slice(bytes);
        Ok(())
    }

    /// Calls Lua code while a Rust function holds an unfinished string of `bytes` bytes. Nested functions have that
    /// much less room for their strings.
    pub(super) fn suspended<T>(&self, bytes: usize, call: impl FnOnce() -> T) -> T {
        let before = self.suspended_bytes.get();
        self.suspended_bytes.set(before + bytes);
        let result = call();
        self.suspended_bytes.set(before);
        result
    }

    /// Fails if the arguments of a command total more bytes than the interpreter may hold. That is possible because
    /// each argument is a copy, even if all of them are the same string.
    pub(super) fn check_command(&self, bytes: usize) -> Result<(), Failure> {
        self.note_memory(bytes);
        if bytes > self.memory_limit.get() {
            return Err(out_of_memory());
        }
        Ok(())
    }

    /// Runs a function that a script has called, unless the time limit is exceeded. A panic must not unwind through the
    /// interpreter, so it ends the script, and [`Self::panic`] keeps it.
    pub(super) fn guard<T>(
        &self,
        lua: &Lua,
        function: impl FnOnce() -> Result<T, Failure>,
    ) -> mlua::Result<T> {
        self.note_memory(lua.used_memory());
        let checked = || self.check_time().and_then(|()| function());
        let result = catch_unwind(AssertUnwindSafe(checked)).unwrap_or_else(|panic| {
            self.panic.set(Some(panic));
            self.is_stopped.set(true);
            Err(Failure::Stopped)
        });
        result.map_err(|failure| self.raise(lua, failure))
    }

    #[cold]
    fn raise(&self, lua: &Lua, failure: Failure) -> mlua::Error {
        let bytes = self.error_bytes.take() + failure.message_bytes();
        if bytes <= ERROR_BYTES_MAX {
            self.error_bytes.set(bytes);
        } else if let Err(error) = lua.gc_collect() {
            return error;
        }
        failure.raise(lua)
    }

    /// Bytes that the running script may still allocate.
    pub(super) fn free_bytes(&self, lua: &Lua) -> usize {
        self.memory_limit.get().saturating_sub(lua.used_memory())
    }

    /// Runs an operation without a check of the memory limit at each allocation, which would double its time. The
    /// operation must call [`Self::spend`], which checks the limit periodically.
    pub(super) fn unchecked<T>(
        &self,
        lua: &Lua,
        operation: impl FnOnce() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        lua.set_memory_limit(0)?;
        let result = operation();
        lua.set_memory_limit(self.memory_limit.get())?;
        result
    }
}

/// The message with which the interpreter reports a lack of memory.
pub(super) fn out_of_memory() -> Failure {
    Failure::Plain(OUT_OF_MEMORY.to_owned())
}

pub(super) const OUT_OF_MEMORY: &str = "not enough memory";
