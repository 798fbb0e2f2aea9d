//! State that the Rust functions of a Lua interpreter share: the limits and settings of the running script, and the
//! `Host` that executes its Redis commands.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
};

use mlua::{Function, Lua};

use super::{Host, failure::Failure, fields::Fields};
use crate::resp::reply::Protocol;

/// Units of work that Rust functions do between two checks of a script's time and memory limits. This work takes about
/// 20 microseconds. Lua code is checked at a similar interval.
const UNITS: u32 = 5_000;
/// Cost in units of work of one searched byte, one converted value, and one command.
pub(super) const BYTE: u32 = 1;
pub(super) const VALUE: u32 = 25;
pub(super) const COMMAND: u32 = 250;
/// Maximum size of a string that a Rust function builds, in bytes.
pub(super) const OUTPUT_BYTES_MAX: usize = super::MEMORY_BYTES_MAX;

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
    /// Bytes that the interpreter may use.
    memory_limit: Cell<usize>,
    /// The functions `next` and `pcall` of the standard library.
    pub(super) next: Function,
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
            memory_limit: Cell::default(),
            next: lua.globals().get("next")?,
            pcall: lua.globals().get("pcall")?,
            fields: Fields::new(lua)?,
        })
    }

    pub(super) fn begin(&self, host: Rc<RefCell<dyn Host>>, memory_limit: usize) {
        self.host.replace(Some(host));
        self.protocol.set(Protocol::Resp2);
        self.random.set(super::random::seeded(0));
        self.memory_limit.set(memory_limit);
    }

    pub(super) fn end(&self) {
        self.host.replace(None);
    }

    /// The host of the running script. `None` while no script runs.
    pub(super) fn host(&self) -> Option<Rc<RefCell<dyn Host>>> {
        self.host.borrow().clone()
    }

    pub(super) fn is_over(&self) -> bool {
        let host = self.host.borrow();
        host.as_ref().is_some_and(|host| host.borrow().is_over())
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
        if self.is_over() {
            return Err(Failure::Stopped);
        }
        if self.free_bytes(lua) == 0 {
            return Err(out_of_memory());
        }
        Ok(())
    }

    /// Runs a function that a script has called. A panic must not unwind through the interpreter, so it ends the
    /// script, and [`Self::panic`] keeps it.
    pub(super) fn guard<T>(
        &self,
        lua: &Lua,
        function: impl FnOnce() -> Result<T, Failure>,
    ) -> mlua::Result<T> {
        let result = catch_unwind(AssertUnwindSafe(function)).unwrap_or_else(|panic| {
            self.panic.set(Some(panic));
            Err(Failure::Stopped)
        });
        result.map_err(|failure| failure.raise(lua))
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
