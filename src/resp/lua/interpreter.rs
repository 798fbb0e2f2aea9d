//! An interpreter that runs one script after the other.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    rc::Rc,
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
    Host, MEMORY_BYTES_MAX, Script, ScriptError, bits,
    explanation::{Explanation, SANDBOX, explain, explain_error},
    failure::{Failure, LuaError, caught},
    json::{self, SharedSettings},
    msgpack, random, redis,
    replies::ReplyBuilder,
    shebang,
    state::State,
    strings, structs,
};
use crate::resp::reply::Reply;

/// Number of Lua VM instructions between two checks of the time limit (`server.resp.script_timeout`).
const INSTRUCTIONS: u32 = 1000;
/// Maximum number of compiled scripts that an interpreter caches, and maximum total size of their texts in bytes.
const COMPILED_MAX: usize = 500;
const COMPILED_BYTES_MAX: usize = 1 << 20;
/// Garbage is collected when the memory has grown to this percentage of what was in use after the last collection.
const GROWTH: i32 = 200;
/// Replaces `GROWTH` for scripts that use more than [`FRUGAL_BYTES`], because garbage counts towards the memory limit.
const FRUGAL_GROWTH: i32 = 120;
const FRUGAL_BYTES: usize = MEMORY_BYTES_MAX / 8;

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
        let caught = lua.create_function(caught)?;
        let libraries = libraries(&lua, &state, &json)?;
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name(SANDBOX);
        let (environment, run): (Table, Function) = sandbox.call((libraries, caught, explain))?;
        lua.set_globals(environment)?;
        let interpreter = Self {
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
        self.lua.set_global_hook(triggers, move |lua, _| {
            state.guard(lua, || {
                if state.is_over() {
                    return Err(Failure::Stopped);
                }
                if !is_frugal.get() && state.free_bytes(lua) < MEMORY_BYTES_MAX - FRUGAL_BYTES {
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
        self.state.end();
        if self.is_frugal.take() {
            set_growth(&self.lua, GROWTH);
            self.lua.gc_collect()?;
        }
        result.map_err(|explanation| explanation.error(&script.digest))
    }

    fn execute(
        &self,
        function: Function,
        keys: &[Bytes],
        arguments: &[Bytes],
        host: Rc<RefCell<dyn Host>>,
    ) -> mlua::Result<(bool, Value)> {
        let keys = self.lua.create_sequence_from(keys.iter().map(Text))?;
        let arguments = self.lua.create_sequence_from(arguments.iter().map(Text))?;
        let memory_limit = self.lua.used_memory() + MEMORY_BYTES_MAX;
        self.state.begin(host, memory_limit);
        self.lua.set_memory_limit(memory_limit)?;
        let outcome = self.run.call((function, keys, arguments));
        self.lua.set_memory_limit(0)?;
        outcome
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

    pub(super) fn compile(&self, text: &[u8]) -> Result<Function, ScriptError> {
        let code = shebang::parse(text)?.code;
        let compile = || {
            self.lua
                .set_memory_limit(self.lua.used_memory() + MEMORY_BYTES_MAX)?;
            let chunk = self.lua.load(code).set_name("@user_script");
            let function = chunk.set_mode(ChunkMode::Text).into_function();
            self.lua.set_memory_limit(0)?;
            function
        };
        compile().map_err(|error| {
            let message = match error {
                Error::SyntaxError { message, .. } => message,
                other => LuaError::of(&other).to_string(),
            };
            ScriptError(format!(
                "ERR Error compiling script (new function): {message}"
            ))
        })
    }
}

fn libraries(lua: &Lua, state: &Rc<State>, json: &SharedSettings) -> mlua::Result<Table> {
    let libraries = lua.create_table()?;
    libraries.raw_set("redis", redis::library(lua, state)?)?;
    libraries.raw_set("cjson", json::library(lua, state, json)?)?;
    libraries.raw_set("cmsgpack", msgpack::library(lua, state)?)?;
    libraries.raw_set("struct", structs::library(lua, state)?)?;
    libraries.raw_set("bit", bits::library(lua, state)?)?;
    libraries.raw_set("string", strings::functions(lua, state)?)?;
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
