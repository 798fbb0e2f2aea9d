//! Lua scripts: EVAL, EVALSHA and SCRIPT.
//!
//! A script is a function of the values that it reads. Its writes are buffered until it ends, so it can be executed
//! again. If it names a single key and uses no other, it is executed like any command on one key. Otherwise it is a
//! transaction: whenever a run accesses keys that have not been read, the node reads them and runs the script again. So
//! is a long script, because only a transaction can run on a separate thread.

mod answers;
mod host;
mod kill;
mod load_time;
mod work;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use shard_cache_proto::peer::forward;

pub(in crate::resp) use self::{
    answers::next_cursor,
    host::TransactionState,
    kill::{BusyScripts, KillState},
    load_time::LoadTime,
};
use self::{
    host::{Keyspace, SingleKey},
    work::ScriptWork,
};
use super::{
    errors::refused,
    requests::{Requests, key_of},
};
use crate::{
    coordinator::{Command, Ttl},
    frontend::ApiError,
    key::{Database, Key},
    resp::{
        Port,
        commands::{
            call::Call,
            command::{ScriptCall, ScriptName},
            entry::value_of,
            full_store::ScriptWrites,
        },
        scripts::{
            cache::Scripts,
            lua::{self, Script},
        },
        wire::{
            fault::Fault,
            parser::Arguments,
            reply::{OK, Reply},
        },
    },
    security::{Access, Rights},
    telemetry::Op,
};

/// The key under which the cluster keeps a loaded script.
fn key_of_script(digest: &str) -> Key {
    Key::new(Database::of_script(digest))
}

/// A script that is ready to be executed.
#[derive(Clone)]
pub(in crate::resp) struct ScriptStep {
    port: Arc<Port>,
    name: ScriptName,
    /// The script, once its text has been found on this node or read from the cluster.
    script: OnceLock<Arc<Script>>,
    /// The keys that the command declares, which the script sees as `KEYS`.
    pub(in crate::resp) keys: Vec<Key>,
    names: Vec<Bytes>,
    arguments: Vec<Bytes>,
    /// Whether the command is `EVAL_RO` or `EVALSHA_RO`, or a SORT without STORE. The script may then not write.
    pub(in crate::resp) is_read_only: bool,
    database: Database,
    access: Access,
    /// The seed of `math.random` if the script runs as a transaction. All runs of this call use it.
    seed: u64,
    /// Whether SCRIPT KILL may stop the script. The sequencer may not, because the origin could execute the script again.
    is_killable: bool,
    pub(in crate::resp) kill_state: KillState,
}

impl std::fmt::Debug for ScriptStep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Script({} keys)", self.keys.len())
    }
}

impl ScriptStep {
    /// Whether the command or the first line of the script forbids it to write.
    fn is_read_only(&self, script: &Script) -> bool {
        self.is_read_only || lua::is_read_only(&script.text)
    }

    pub(in crate::resp) fn new(
        port: &Arc<Port>,
        call: ScriptCall,
        database: Database,
        access: Access,
    ) -> Result<Self, ApiError> {
        let names = call.keys.iter();
        let op = if call.is_read_only {
            Op::Get
        } else {
            Op::Update
        };
        let keys = names.map(|name| {
            let key = key_of(&port.guard.limits, database, name.clone())?;
            port.guard.check_key(&access, op, &key)?;
            Ok(key)
        });
        Ok(Self {
            keys: keys.collect::<Result<_, ApiError>>()?,
            port: Arc::clone(port),
            name: call.script,
            script: OnceLock::new(),
            names: call.keys,
            arguments: call.arguments,
            is_read_only: call.is_read_only,
            database,
            access,
            seed: port.next_seeds(),
            is_killable: call.is_killable,
            kill_state: KillState::default(),
        })
    }

    /// Runs the script once on the values that the transaction has read so far (`state.workspace`).
    pub(in crate::resp) fn run(&self, mut state: TransactionState) -> (Reply, TransactionState) {
        let script = match self.script.get() {
            Some(script) if !state.work.is_exceeded() && !state.work.is_run_long() => script,
            _ => return (Fault::NoScript.into(), state),
        };
        if self.kill_state.is_killed() {
            return (self.killed_reply(), state);
        }
        let is_killable = self.is_killable && state.is_killable;
        let kill_state = (is_killable && state.work.is_on_separate_thread()).then(|| {
            self.kill_state.set_busy(&self.port.busy_scripts);
            self.kill_state.clone()
        });
        let (messages, missing_keys) = (state.messages.len(), state.workspace.missing_keys());
        state.workspace.begin_script();
        let host = Keyspace {
            port: Arc::clone(&self.port),
            database: self.database,
            access: self.access.clone(),
            is_read_only: self.is_read_only(script),
            writes: ScriptWrites::new(lua::allows_oom(&script.text)),
            work: state.work.of_next_script(),
            state,
            random_keys: 0,
            lacks_answers: false,
            kill_state,
            seed: self.seed,
        };
        let (
            result,
            Keyspace {
                mut state,
                work,
                lacks_answers,
                ..
            },
        ) = lua::run(script, &self.names, &self.arguments, host);
        state.workspace.end_script(result.is_err());
        if result.is_err() {
            state.messages.truncate(messages);
        }
        // The script may have failed at the first key that seemed to have no value, and would do so at each further one.
        if result.is_err() && !work.is_long() && state.workspace.has_missing() {
            state.workspace.request_listed(state.answers.take_listed());
        }
        if lacks_answers && work.is_past_limit() {
            state.answers.postpone_excess();
        }
        let is_complete = !lacks_answers && state.workspace.missing_keys() == missing_keys;
        if is_complete && work.is_short() {
            self.kill_state.set_idle();
        } else if is_killable {
            self.kill_state.set_busy(&self.port.busy_scripts);
        }
        state.work.add(&work);
        (result.unwrap_or_else(|error| Reply::error(error.0)), state)
    }

    #[cold]
    fn killed_reply(&self) -> Reply {
        let digest = self.script.get().map_or("", |it| &it.digest);
        Reply::error(format!(
            "ERR Script killed by user with SCRIPT KILL... script: {digest}"
        ))
    }

    /// Prevents a kill before the script is executed as an update or by the sequencer.
    ///
    /// # Errors
    /// The reply to the client, if the script is already killed.
    pub(in crate::resp) fn begin_commit(&self) -> Result<(), Reply> {
        self.kill_state.begin_commit();
        if self.kill_state.is_killed() {
            return Err(self.killed_reply());
        }
        Ok(())
    }

    /// The size of the text and the arguments in bytes. `None` if the text has not been found.
    pub(in crate::resp) fn size(&self) -> Option<usize> {
        Some(
            self.script.get()?.text.len()
                + self
                    .names
                    .iter()
                    .chain(&self.arguments)
                    .map(Bytes::len)
                    .sum::<usize>(),
        )
    }

    /// Encodes the call for the sequencer, and adds its text to `texts`.
    pub(in crate::resp) fn encode(&self, texts: &mut Vec<Bytes>) -> Option<forward::Script> {
        let text = &self.script.get()?.text;
        let index = texts.iter().position(|it| it == text).unwrap_or_else(|| {
            texts.push(text.clone());
            texts.len() - 1
        });
        Some(forward::Script {
            text: u32::try_from(index).ok()?,
            arguments: self.arguments.clone(),
            read_only: self.is_read_only,
            database: self.database.number().into(),
            seed: self.seed,
            rights: self.access.rights().map(
                |Rights {
                     reads,
                     writes,
                     prefixes,
                 }| forward::Rights {
                    reads,
                    writes,
                    has_prefixes: prefixes.is_some(),
                    prefixes: prefixes.unwrap_or_default(),
                },
            ),
        })
    }

    pub(in crate::resp) fn decode(
        port: &Arc<Port>,
        call: forward::Script,
        keys: Vec<Key>,
        scripts: &[Arc<Script>],
    ) -> Option<Self> {
        let script = scripts.get(call.text as usize)?;
        let rights = call.rights.map(|it| Rights {
            reads: it.reads,
            writes: it.writes,
            prefixes: it.has_prefixes.then_some(it.prefixes),
        });
        Some(Self {
            port: Arc::clone(port),
            name: ScriptName::Text(script.text.clone()),
            script: OnceLock::from(Arc::clone(script)),
            names: keys
                .iter()
                .map(|it| it.bytes().slice_ref(Database::of_stored(it.bytes()).1))
                .collect(),
            keys,
            arguments: call.arguments,
            is_read_only: call.read_only,
            database: Database::new(call.database.try_into().ok()?)?,
            access: rights.map_or(Access::Open, Access::of_rights),
            seed: call.seed,
            is_killable: false,
            kill_state: KillState::default(),
        })
    }

    /// Looks up the script on this node. Returns whether the node has it.
    pub(in crate::resp) fn is_known(&self) -> bool {
        if let (None, Ok(Some(known))) = (self.script.get(), self.find_known()) {
            let _found_before = self.script.set(known);
        }
        self.script.get().is_some()
    }

    /// Like [`Self::call`], but first looks up the script on this node. `None` if this node does not have it.
    pub(in crate::resp) fn known_call(&self) -> Option<(&Key, Call)> {
        (self.keys.len() == 1 && self.is_known()).then(|| self.call())?
    }

    /// The script, if this node knows its text.
    fn find_known(&self) -> Result<Option<Arc<Script>>, Fault> {
        let scripts = &self.port.scripts;
        match &self.name {
            ScriptName::Text(text) => scripts.load(text).map(Some),
            ScriptName::Digest(digest) => Ok(scripts.find(digest)),
        }
    }

    /// The script as a command on its only key. `None` if it declares no or several keys, or if its text has not been
    /// found yet.
    pub(in crate::resp) fn call(&self) -> Option<(&Key, Call)> {
        let ([key], [name]) = (&self.keys[..], &self.names[..]) else {
            return None;
        };
        let script = Arc::clone(self.script.get()?);
        let is_read_only = self.is_read_only(&script);
        let mut parts = vec![
            Bytes::from_static(if is_read_only { b"eval_ro" } else { b"eval" }),
            script.text.clone(),
            Bytes::from_static(b"1"),
            name.clone(),
        ];
        parts.extend_from_slice(&self.arguments);
        let call = call_on_one_key(
            script,
            &Arguments::of_parts(&parts),
            name.clone(),
            self.arguments.clone(),
            is_read_only,
        );
        Some((key, call))
    }
}

/// A script that only uses its declared key.
fn call_on_one_key(
    script: Arc<Script>,
    command: &Arguments,
    name: Bytes,
    arguments: Vec<Bytes>,
    is_read_only: bool,
) -> Call {
    let names = vec![name];
    let is_read_only = is_read_only || lua::is_read_only(&script.text);
    let mut call = Call::on_key_at(command, 3, move |entry| {
        // Advances the seed of the entry, which the next command of a pipeline also uses.
        let seed = entry.random(usize::MAX) as u64;
        let host = SingleKey {
            seed,
            name: names[0].clone(),
            entry: entry.clone(),
            is_read_only,
            writes: ScriptWrites::new(lua::allows_oom(&script.text)),
            needs_more: false,
            work: ScriptWork::new(&entry.context().caller),
        };
        let (result, host) = lua::run(&script, &names, &arguments, host);
        if host.needs_more || host.work.is_long() {
            return Err(Fault::MoreKeys);
        }
        let reply = result.map_err(|error| Fault::Script(error.0))?;
        // The script itself has returned the error `MOREKEYS`. The node uses the same error as its internal signal to
        // run a script again as a transaction, so it will do that. The changes of this run are discarded, so that they
        // are not applied twice.
        if Fault::MoreKeys.is_in(&reply) {
            return Err(Fault::MoreKeys);
        }
        *entry = host.entry;
        Ok(reply)
    });
    call.is_write = !is_read_only;
    call
}

/// Decodes a script that another node has forwarded.
pub(in crate::resp) fn decode(call: ScriptCall, command: &Arguments) -> Result<Call, Fault> {
    let (ScriptName::Text(text), [name]) = (call.script, &call.keys[..]) else {
        return Err(Fault::Syntax);
    };
    let digest = lua::digest(&text);
    let script = Arc::new(Script { digest, text });
    Ok(call_on_one_key(
        script,
        command,
        name.clone(),
        call.arguments,
        call.is_read_only,
    ))
}

impl Requests {
    /// Finds the text of a script that was loaded at this or another node.
    ///
    /// # Errors
    /// The reply to the client.
    pub(in crate::resp) async fn find_script(&self, step: &ScriptStep) -> Result<(), Reply> {
        if step.script.get().is_some() {
            return Ok(());
        }
        let found = match (step.find_known()?, &step.name) {
            (None, ScriptName::Digest(digest)) => {
                let read = self.ask(key_of_script(digest), Command::Get).await;
                let hit = read.map_err(|refusal| refused(&refusal))?.hit;
                let text = crate::collections::flatten(hit.ok_or(Fault::NoScript)?.value);
                step.port.scripts.load(&text)?
            }
            (found, _) => found.ok_or(Fault::NoScript)?,
        };
        // An earlier attempt of the transaction may already have set the script.
        let _found_before = step.script.set(found);
        Ok(())
    }

    /// Caches a script on this node, and returns its digest. Also stores its text under an internal key, from which other
    /// nodes read it.
    pub(in crate::resp) async fn load_script(&self, scripts: &Scripts, text: Bytes) -> Reply {
        let script = match scripts.load(&text) {
            Ok(script) => script,
            Err(fault) => return fault.into(),
        };
        let mut value = value_of(script.text.clone());
        value.retention_mut().may_use_reserve = true;
        let ttl = Ttl::Never;
        let set = self.ask(key_of_script(&script.digest), Command::Set { value, ttl });
        if let Err(refusal) = set.await {
            return refused(&refusal);
        }
        Reply::text(&script.digest)
    }

    pub(in crate::resp) async fn are_loaded(
        &self,
        scripts: &Scripts,
        digests: Vec<String>,
    ) -> Reply {
        let mut replies = Vec::with_capacity(digests.len());
        for digest in digests {
            let is_known = scripts.find(&digest).is_some()
                || match self.ask(key_of_script(&digest), Command::Exists).await {
                    Ok(done) => done.found,
                    Err(refusal) => return refused(&refusal),
                };
            replies.push(Reply::flag(is_known));
        }
        Reply::Array(replies)
    }

    /// Removes all scripts from this node's cache, and deletes the internal keys that store their texts. Other nodes
    /// keep the copies that they have cached.
    pub(in crate::resp) async fn flush_scripts(&self, scripts: &Scripts) -> Reply {
        for digest in scripts.flush() {
            if let Err(refusal) = self.ask(key_of_script(&digest), Command::Delete).await {
                return refused(&refusal);
            }
        }
        OK
    }
}
