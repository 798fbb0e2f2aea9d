//! An interpreter that runs one script after the other.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use lru::LruCache;
use mlua::{
    Error, Function, HookTriggers, IntoLua, Lua, LuaOptions, RegistryKey, StdLib, Table, Value,
    VmState,
    chunk::ChunkMode,
    state::{GcIncParams, GcMode},
};

use super::{
    Host, MEMORY_BYTES_MIN, Script, ScriptError, bits,
    call::{Call, function},
    explanation::{Explanation, explain, explain_error},
    failure::{Failure, LuaError, SANDBOX, caught, describe},
    json::{self, SharedSettings},
    msgpack, random, redis,
    replies::ReplyBuilder,
    shebang,
    state::{COMMAND, ELEMENT, OUT_OF_MEMORY, State},
    strings, structs, tables,
};
use crate::wire::reply::Reply;

/// Number of Lua VM instructions between two checks of the CPU time. One instruction on a large string takes
/// milliseconds, so this number determines how far a script can exceed its time limit.
const INSTRUCTIONS: u32 = 100;
/// Number of such checks for one call of [`Host::is_over`].
const CHECKS_PER_INTERVAL: u32 = 10;
/// Maximum CPU time for compiling a script. Some texts take a time that is quadratic in their length.
const COMPILE_TIME_MAX: Duration = Duration::from_millis(500);
/// The compiler is not interrupted for a text of up to this many bytes.
const SHORT_TEXT_BYTES: usize = 4096;
/// Maximum number of compiled scripts that an interpreter caches, and maximum total size of their texts in bytes.
const COMPILED_MAX: usize = 500;
const COMPILED_BYTES_MAX: usize = 1 << 20;
/// Garbage is collected when the memory has grown to this percentage of what was in use after the last collection.
const GROWTH: i32 = 200;
/// Replaces `GROWTH` for scripts that use more than [`FRUGAL_BYTES`], because garbage counts towards the memory limit.
const FRUGAL_GROWTH: i32 = 120;
const FRUGAL_BYTES: usize = MEMORY_BYTES_MIN / 8;

pub(super) struct Interpreter {
    lua: Lua,
    state: Rc<State>,
    json: SharedSettings,
    /// Why the script has failed.
    explanation: Rc<RefCell<Option<Explanation>>>,
    /// Set while the running script uses more than [`FRUGAL_BYTES`].
    is_frugal: Rc<Cell<bool>>,
    /// Runs a script, given as a function, with its keys and arguments.
    run: Function,
    /// `loadstring` as scripts see it, which checks the time limit while it compiles.
    load: Function,
    /// Bytes in use after the last collection between two scripts.
    settled_bytes: usize,
    /// Cache of compiled scripts, by the SHA-1 of their text.
    compiled: LruCache<String, Compiled>,
    compiled_bytes: usize,
}

struct Compiled {
    /// The function's key in the Lua registry. The cache holds no `Function` handles, because an interpreter allows
    /// only about 8000 of them.
    key: RegistryKey,
    text_bytes: usize,
}

impl Interpreter {
    pub(super) fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(
            StdLib::STRING | StdLib::TABLE | StdLib::MATH,
            LuaOptions::new(),
        )?;
        let state = Rc::new(State::new(&lua)?);
        let json = SharedSettings::default();
        let explanation = Rc::new(RefCell::new(None));
        let explained = Rc::clone(&explanation);
        let explain = lua.create_function(move |lua, error: Value| {
            explained.replace(Some(explain(lua, &error)));
            Ok(())
        })?;
        let libraries = libraries(&lua, &state, &json)?;
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name(SANDBOX);
        let (environment, run): (Table, Function) =
            sandbox.call((libraries, helpers(&lua, &state)?, explain))?;
        let load = environment.get("loadstring")?;
        lua.set_globals(environment)?;
        let interpreter = Self {
            settled_bytes: lua.used_memory(),
            load,
            lua,
            state,
            json,
            explanation,
            is_frugal: Rc::default(),
            run,
            compiled: LruCache::unbounded(),
            compiled_bytes: 0,
        };
        interpreter.set_hook()?;
        set_growth(&interpreter.lua, GROWTH);
        Ok(interpreter)
    }

    /// Stops scripts that exceed their time limit, and collects garbage more often if a script uses much memory.
    fn set_hook(&self) -> mlua::Result<()> {
        let (state, is_frugal) = (Rc::clone(&self.state), Rc::clone(&self.is_frugal));
        let triggers = HookTriggers::new().every_nth_instruction(INSTRUCTIONS);
        let checks = Cell::new(0);
        self.lua.set_global_hook(triggers, move |lua, _| {
            state.guard(lua, || {
                checks.set((checks.get() + 1) % CHECKS_PER_INTERVAL);
                if checks.get() > 0 {
                    return Ok(VmState::Continue);
                }
                state.count_interval()?;
                if !is_frugal.get() && state.free_bytes(lua) < state.bytes_max.get() - FRUGAL_BYTES
                {
                    is_frugal.set(true);
                    set_growth(lua, FRUGAL_GROWTH);
                    lua.gc_collect()?;
                }
                Ok(VmState::Continue)
            })
        })
    }

    pub(super) fn run(
        &mut self,
        script: &Script,
        keys: &[Bytes],
        arguments: &[Bytes],
        host: Rc<RefCell<dyn Host>>,
    ) -> Result<Reply, ScriptError> {
        let function = self.compiled(script)?;
        self.json.take();
        self.explanation.take();
        let result = match self.execute(function, keys, arguments, host) {
            Ok((true, value)) => ReplyBuilder::new(&self.lua, &self.state)
                .reply(&value)
                .map_err(|failure| explain_error(&self.lua, failure.raise(&self.lua))),
            // Errors of the interpreter itself, such as a lack of memory, bypass the handler that sets `explanation`.
            Ok((false, error)) => Err(self
                .explanation
                .take()
                .unwrap_or_else(|| explain(&self.lua, &error))),
            Err(error) => Err(explain_error(&self.lua, error)),
        };
        let result = result.map_err(|explanation| explanation.error(&script.digest, &self.state));
        self.end()?;
        result
    }

    fn execute(
        &self,
        function: Function,
        keys: &[Bytes],
        arguments: &[Bytes],
        host: Rc<RefCell<dyn Host>>,
    ) -> mlua::Result<(bool, Value)> {
        self.state.begin(host);
        let (keys, arguments) = (self.list(keys)?, self.list(arguments)?);
        self.state.limit_memory(&self.lua)?;
        let outcome = self.run.call((function, keys, arguments));
        self.lua.set_memory_limit(0)?;
        outcome
    }

    /// Creates `KEYS` or `ARGV`. This counts towards the time limit, because strings with equal hashes take a time that
    /// is quadratic in their number.
    fn list(&self, texts: &[Bytes]) -> mlua::Result<Table> {
        /// Number of strings between two checks of the time limit.
        const BATCH: usize = 256;
        let Self { lua, state, .. } = self;
        let list = lua.create_sequence_from(texts.iter().take(BATCH).map(Text))?;
        for text in texts.iter().skip(BATCH) {
            state.guard(lua, || state.spend(lua, ELEMENT))?;
            list.raw_push(Text(text))?;
        }
        Ok(list)
    }

    /// Ends a run or a compilation. Collects the garbage if there is much, because the memory limit of the next script
    /// is added to the memory in use.
    fn end(&mut self) -> mlua::Result<()> {
        self.state.note_memory(self.lua.used_memory());
        self.state.end();
        if self.is_frugal.take() || self.lua.used_memory() > self.settled_bytes + FRUGAL_BYTES {
            set_growth(&self.lua, GROWTH);
            self.lua.gc_collect()?;
            self.settled_bytes = self.lua.used_memory();
        }
        Ok(())
    }

    /// Takes the panic of a Rust function that the last script called, if there was one.
    pub(super) fn take_panic(&self) -> Option<Box<dyn Any + Send>> {
        self.state.panic.take()
    }

    fn compiled(&mut self, script: &Script) -> Result<Function, ScriptError> {
        if let Some(compiled) = self.compiled.get(&script.digest) {
            return Ok(self.lua.registry_value(&compiled.key)?);
        }
        let function = self.compile(&script.text)?;
        let compiled = Compiled {
            key: self.lua.create_registry_value(&function)?,
            text_bytes: script.text.len(),
        };
        self.compiled_bytes += compiled.text_bytes;
        self.compiled.put(script.digest.clone(), compiled);
        while (self.compiled.len() > COMPILED_MAX || self.compiled_bytes > COMPILED_BYTES_MAX)
            && let Some((_, removed)) = self.compiled.pop_lru()
        {
            self.compiled_bytes -= removed.text_bytes;
            self.lua.remove_registry_value(removed.key)?;
        }
        Ok(function)
    }

    pub(super) fn compile(&mut self, text: &[u8]) -> Result<Function, ScriptError> {
        let code = shebang::parse(text)?.code;
        self.state.begin_compilation(COMPILE_TIME_MAX);
        self.state.limit_memory(&self.lua)?;
        let compiled = self.parse(code);
        self.lua.set_memory_limit(0)?;
        self.end()?;
        compiled.map_err(|error| {
            let message = match (LuaError::of(&error), error) {
                (_, Error::SyntaxError { message, .. }) => message,
                (LuaError::Stopped, _) => format!(
                    "compiling its {} bytes takes more than {COMPILE_TIME_MAX:?} of CPU time",
                    text.len()
                ),
                (other, _) => other.to_string(),
            };
            ScriptError(format!(
                "ERR Error compiling script (new function): {message}"
            ))
        })
    }

    fn parse(&self, code: &[u8]) -> mlua::Result<Function> {
        const NAME: &str = "@user_script";
        if code.len() <= SHORT_TEXT_BYTES {
            let chunk = self.lua.load(code).set_name(NAME);
            return chunk.set_mode(ChunkMode::Text).into_function();
        }
        match self.load.call((self.lua.create_string(code)?, NAME))? {
            (Some(function), _) => Ok(function),
            (None, message) => Err(Error::runtime(describe(&message))),
        }
    }
}

/// The functions that only `sandbox.lua` calls.
fn helpers(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let helpers = lua.create_table()?;
    let convert = |call: &Call<'_>| -> Result<Value, Failure> {
        let as_table = call.value(2).as_boolean() == Some(true);
        let error = caught(call.lua, call.value(1).clone(), as_table)?;
        if error
            .as_string()
            .is_some_and(|it| it.as_bytes().ends_with(OUT_OF_MEMORY.as_bytes()))
        {
            call.state.note_out_of_memory();
        }
        Ok(error)
    };
    helpers.raw_set("caught", function(lua, state, convert)?)?;
    // Each function that `function` creates checks the time limit.
    helpers.raw_set("check_time", function(lua, state, |_| Ok(()))?)?;
    let count = |call: &Call<'_>| call.state.spend(call.lua, COMMAND);
    helpers.raw_set("count_coroutine", function(lua, state, count)?)?;
    let is_native = |call: &Call<'_>| {
        let function = call.value(1).as_function();
        Ok(function.is_some_and(|function| function.info().what == "C"))
    };
    helpers.raw_set("is_native", function(lua, state, is_native)?)?;
    helpers.raw_set("gmatch", function(lua, state, strings::text_and_pattern)?)?;
    helpers.raw_set("next_match", function(lua, state, strings::next_match)?)?;
    Ok(helpers)
}

fn libraries(lua: &Lua, state: &Rc<State>, json: &SharedSettings) -> mlua::Result<Table> {
    let libraries = lua.create_table()?;
    libraries.raw_set("redis", redis::library(lua, state)?)?;
    libraries.raw_set("cjson", json::library(lua, state, json)?)?;
    libraries.raw_set("cmsgpack", msgpack::library(lua, state)?)?;
    libraries.raw_set("struct", structs::library(lua, state)?)?;
    libraries.raw_set("bit", bits::library(lua, state)?)?;
    libraries.raw_set("string", strings::functions(lua, state)?)?;
    libraries.raw_set("table", tables::functions(lua, state)?)?;
    libraries.raw_set("math", random::functions(lua, state)?)?;
    Ok(libraries)
}

/// Sets when garbage is collected. Each collection runs a whole cycle without interruption, because large strings fill
/// the memory faster than an incremental collection frees it.
fn set_growth(lua: &Lua, percent: i32) {
    let parameters = GcIncParams::default().pause(percent).step_multiplier(0);
    lua.gc_set_mode(GcMode::Incremental(parameters));
}

/// A key or an argument.
struct Text<'a>(&'a Bytes);

impl IntoLua for Text<'_> {
    fn into_lua(self, lua: &Lua) -> mlua::Result<Value> {
        lua.create_string(self.0).map(Value::String)
    }
}
