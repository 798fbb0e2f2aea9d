//! The fuzz target of the arguments of the Lua libraries.

use std::cell::Cell;

use bytes::Bytes;

use super::{Host, Script, ScriptError, run};
use crate::wire::{parser::Arguments, reply::Reply};

/// Number of checks of the time limit after which a call is stopped.
const CHECKS_MAX: u32 = 5;

/// Answers each command with its arguments.
#[derive(Default)]
struct Echo {
    checks: Cell<u32>,
}

impl Host for Echo {
    fn call(&mut self, command: Arguments) -> Reply {
        Reply::list(command.bytes_from(0).into_iter())
    }

    fn is_over(&self) -> bool {
        self.checks.set(self.checks.get() + 1);
        self.is_overdue()
    }

    fn is_overdue(&self) -> bool {
        self.checks.get() > CHECKS_MAX
    }

    fn seed(&self) -> u64 {
        0
    }
}

/// Calls a library function. The lines of the input are its name and its arguments, as `fuzzing.lua` describes. The
/// interpreter must work afterwards.
pub fn lua_arguments(data: &[u8]) {
    let _may_fail = call(data);
    let sum = Reply::Array(vec![Reply::Integer(1), Reply::Integer(3)]);
    assert_eq!(call(b"bit.bor\n1\n2"), Ok(sum));
}

fn call(data: &[u8]) -> Result<Reply, ScriptError> {
    let script = Script {
        digest: "fuzzing".to_owned(),
        text: Bytes::from_static(include_bytes!("fuzzing.lua")),
    };
    let lines = data.split(|byte| *byte == b'\n');
    let arguments = Vec::from_iter(lines.map(Bytes::copy_from_slice));
    run(&script, &[], &arguments, Echo::default()).0
}

#[cfg(test)]
mod tests {
    use rand::{SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

    use super::*;

    const FUNCTIONS: &str = "unpack select tonumber error rawset loadstring load xpcall
        string.byte string.char string.find string.format string.gmatch string.gsub string.match string.rep string.sub
        table.concat table.foreach table.foreachi table.insert table.maxn table.remove table.sort
        math.random math.randomseed math.ldexp bit.tohex bit.lshift bit.rol coroutine.wrap coroutine.resume
        cjson.encode cjson.decode cjson.encode_sparse_array cmsgpack.pack cmsgpack.unpack cmsgpack.unpack_one
        cmsgpack.unpack_limit struct.pack struct.unpack struct.size redis.call redis.sha1hex redis.error_reply";
    const VALUES: &str = r#"nil 0 1 -1 0.5 2147483647 -2147483648 4294967296 9223372036854775807 -9223372036854775808
        inf nan " "b "i16c0 "%b() "%99.99f "[[ #true #list #holes #cycle #function #native #null"#;

    #[test]
    fn extreme_arguments_harm_no_function() {
        let values = Vec::from_iter(VALUES.split_whitespace());
        let mut rng = SmallRng::seed_from_u64(1);
        for function in FUNCTIONS.split_whitespace() {
            for round in 0..300 {
                let mut lines = vec![function];
                lines.extend((0..round % 5).filter_map(|_| values.choose(&mut rng)));
                lua_arguments(lines.join("\n").as_bytes());
            }
        }
    }
}
