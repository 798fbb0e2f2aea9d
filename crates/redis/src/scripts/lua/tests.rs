//! Tests what the comparison with a real Redis server cannot: limits, isolation between scripts, panics and calls to
//! the `Host`.

use std::{
    cell::Cell,
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    thread,
};

use bytes::Bytes;
use mlua::Lua;
use proptest::{collection::vec, prelude::*, sample::select};

use super::{Host, Script, ScriptError, check, run};
use crate::wire::{
    parser::Arguments,
    reply::{OK, Reply},
};

/// A host that records commands. After `checks_max` calls of `is_over`, it reports that the script has exceeded its
/// time limit.
#[derive(Default)]
pub(super) struct Recorder {
    pub(super) commands: Vec<String>,
    pub(super) checks: Cell<u32>,
    pub(super) checks_max: Option<u32>,
    /// The calls of `is_overdue`, and the number of them after which it reports the time limit.
    pub(super) polls: Cell<u32>,
    pub(super) polls_max: Option<u32>,
    pub(super) seed: u64,
}

impl Host for Recorder {
    fn call(&mut self, command: Arguments) -> Reply {
        let words = command.from(0).map(String::from_utf8_lossy);
        let words: Vec<_> = words.collect();
        self.commands.push(words.join(" "));
        match &*words[0] {
            "PANIC" => panic!("planted"),
            "FAIL" => Reply::error("ERR planted"),
            _ => OK,
        }
    }

    fn is_over(&self) -> bool {
        self.checks.set(self.checks.get() + 1);
        self.checks_max.is_some_and(|max| self.checks.get() > max)
    }

    fn is_overdue(&self) -> bool {
        self.polls.set(self.polls.get() + 1);
        self.polls_max.is_some_and(|max| self.polls.get() > max)
    }

    fn seed(&self) -> u64 {
        self.seed
    }
}

pub(super) fn script(text: &str) -> Script {
    Script {
        digest: format!("digest of {text}"),
        text: Bytes::copy_from_slice(text.as_bytes()),
    }
}

pub(super) fn result(text: &str) -> Result<Reply, String> {
    let (result, _) = run(&script(text), &[], &[], Recorder::default());
    result.map_err(|ScriptError(message)| message)
}

#[track_caller]
pub(super) fn check_error(text: &str, expected: &str) {
    let result = result(text);
    let is_expected = matches!(&result, Err(message) if message.contains(expected));
    assert!(is_expected, "{text}: {result:?}");
}

pub(super) fn text(text: &str) -> Reply {
    Reply::text(text)
}

#[test]
fn the_host_gets_the_commands_and_is_returned() {
    let keys = [Bytes::from("k"), Bytes::from("l")];
    let code =
        "redis.call('SET', KEYS[1], ARGV[1], 1.5, 1e15) redis.pcall('FAIL', KEYS[2]) return #KEYS";
    let (result, host) = run(
        &script(code),
        &keys,
        &[Bytes::from("a")],
        Recorder::default(),
    );
    assert_eq!(result, Ok(Reply::Integer(2)));
    assert_eq!(host.commands, ["SET k a 1.5 1000000000000000", "FAIL l"]);
}

#[test]
fn a_script_cannot_continue_when_its_time_is_over() {
    for code in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "while true do xpcall(function() while true do end end, function() while true do end end) end",
        "while true do local c = coroutine.create(function() while true do end end) coroutine.resume(c) end",
        "while true do pcall(coroutine.wrap(function() while true do end end)) end",
        "while true do pcall(string.gsub, 'x', 'x', function() while true do end end) end",
        "return string.find(string.rep('a', 10000), string.rep('.-', 20) .. 'b')",
        "return string.find(string.rep('a', 100), '[' .. string.rep('b', 1e5) .. ']')",
        "return string.find(string.rep('a', 100), '^[' .. string.rep('b', 1e5) .. 'a]*')",
        "return string.gsub(string.rep('a', 100), '(b?)', string.rep('%1', 1e5))",
        "local t = {} for i = 1, 26 do t = {t, t} end return cjson.encode(t)",
        "local t = {} for i = 1, 26 do t = {t, t} end return t",
    ] {
        let host = Recorder {
            checks_max: Some(20),
            ..Recorder::default()
        };
        let (result, host) = run(&script(code), &[], &[], host);
        let message = result.expect_err(code).0;
        assert!(
            message.contains("its run time exceeded the limit"),
            "{code}: {message}"
        );
        assert!(
            host.checks.get() < 30,
            "{code}: {} checks",
            host.checks.get()
        );
    }
    assert_eq!(result("return 1"), Ok(Reply::Integer(1)));
}

#[test]
fn long_operations_of_tables_are_refused_or_interrupted() {
    check_error("table.insert({}, -2^31, 1)", "position out of bounds");
    check_error(
        "table.insert(nil, 1)",
        "user_script:1: bad argument #1 to 'insert' (table expected",
    );
    let code =
        "local t = {} for i = 1, 20000 do t[i] = -i end table.sort(t) return {t[1], t[20000]}";
    let sorted = vec![Reply::Integer(-20000), Reply::Integer(-1)];
    assert_eq!(result(code), Ok(Reply::Array(sorted)));
}

#[test]
fn memory_is_limited() {
    for code in [
        "local t = {} for i = 1, 1e8 do t[i] = i end",
        "local s = 'x' while true do s = s .. s end",
        "local t = {} for i = 1, 1e8 do t[i] = {} end",
        "return string.rep('x', 1e9)",
        "return string.rep('x', 16 * 1024 * 1024 + 1)",
        "local t = {} for i = 1, 30 do t[i] = string.rep(i, 1e6) end",
        "local s = string.rep('x', 1e6) return string.gsub(s, 'x', s)",
        "return string.gsub(string.rep('x', 1e5), '.+', string.rep('%0', 1e4), 1)",
        "return cjson.decode('[' .. string.rep('[],', 1e6) .. '[]]')",
    ] {
        check_error(code, "its memory exceeded the limit of 16 MiB");
        assert_eq!(result("return 1"), Ok(Reply::Integer(1)));
    }
    // Values that the garbage collector can free do not count towards the limit.
    let garbage = "local s = '' for i = 1, 200 do s = string.rep(i, 1e6) end return #s";
    assert_eq!(result(garbage), Ok(Reply::Integer(3_000_000)));
    let garbage =
        "local t = {} for i = 1, 3e5 do t[i] = i end for i = 1, 1e6 do t[1] = {i} end return #t";
    assert_eq!(result(garbage), Ok(Reply::Integer(300_000)));
}

#[test]
fn deep_recursion_is_an_error() {
    // 2 MiB is the default stack size of a Rust thread.
    let checks = thread::Builder::new().stack_size(2 << 20).spawn(|| {
        for (code, expected) in [
            ("local function f() return 1 + f() end return f()", "stack overflow"),
            ("local function f() pcall(f) error('x') end f()", "x"),
            ("local function f() return (string.gsub('a', 'a', f)) end return f()", "overflow"),
            ("local function f() return coroutine.wrap(f)() end return f()", "overflow"),
            ("local t = {} setmetatable(t, {__index = function(t, k) return t[k] end}) return t.x", "overflow"),
            ("local t = {} for i = 1, 1e5 do t = {t} end return t", "reached lua stack limit"),
            ("local t = {} for i = 1, 1e5 do t = {t} end return cjson.encode(t)", "excessive nesting"),
            ("return cjson.decode(string.rep('[', 1e5))", "too many nested data structures"),
            ("return cmsgpack.unpack(string.rep('\\145', 1e5))", "stack overflow"),
            ("return string.find(string.rep('a', 1e5), string.rep('a?', 1e5))", "pattern too complex"),
            ("return loadstring('return ' .. string.rep('(', 1e5))()", "attempt to call a nil value"),
        ] {
            check_error(code, expected);
        }
    });
    checks
        .expect("a thread")
        .join()
        .expect("no error but the expected ones");
}

#[test]
fn a_script_leaves_nothing_behind() {
    for code in [
        "x = 1",
        "_G.x = 1",
        "rawset(_G, 'x', 1)",
        "table.insert(_G, 1)",
        "table.insert(redis, 5, 1)",
        "redis.call = nil",
        "string.x = 1",
        "getmetatable('').__index = nil",
        "getmetatable('').__index.x = 1",
        "getmetatable('').__metatable = nil",
        "setmetatable(_G, {})",
        "setmetatable(redis, nil)",
        "KEYS = nil",
        "loadstring('x = 1')()",
        "coroutine.wrap(function() x = 1 end)()",
        "coroutine.wrap(function() load(function() return nil end)() loadstring('x = 1')() end)()",
    ] {
        assert!(result(code).is_err(), "{code}");
    }
    let absent = "return rawget(_G, 1) == nil and redis[5] == nil and redis.call ~= nil";
    assert_eq!(result(absent), Ok(Reply::Integer(1)));
    let settings =
        "cjson.encode_number_precision(3) redis.setresp(3) KEYS.x = 1 return cjson.encode(1/3)";
    assert_eq!(result(settings), Ok(text("0.333")));
    let unchanged = "return {cjson.encode(1/3), true, KEYS.x}";
    let expected = vec![text("0.33333333333333"), Reply::Integer(1)];
    assert_eq!(result(unchanged), Ok(Reply::Array(expected)));
}

#[test]
fn random_numbers_depend_on_the_seed_of_the_call() {
    let draw = |seed| {
        let host = Recorder {
            seed,
            ..Recorder::default()
        };
        let (number, _) = run(&script("return math.random(1e9)"), &[], &[], host);
        format!("{:?}", number.expect("a number"))
    };
    assert_eq!(draw(7), draw(7));
    assert_eq!((0..100).map(draw).collect::<BTreeSet<_>>().len(), 100);
}

#[test]
fn a_seed_of_the_script_gives_the_numbers_of_redis() {
    let code =
        "math.randomseed(0) return {math.random(1000), math.random(1000), tostring(math.random())}";
    let expected = vec![
        Reply::Integer(171),
        Reply::Integer(750),
        text("0.09637165539729"),
    ];
    for _ in 0..2 {
        assert_eq!(result(code), Ok(Reply::Array(expected.clone())));
    }
}

#[test]
fn a_panic_of_the_host_reaches_the_caller() {
    for code in ["redis.call('PANIC')", "pcall(redis.call, 'PANIC') return 1"] {
        let panic = catch_unwind(AssertUnwindSafe(|| result(code))).expect_err(code);
        assert_eq!(panic.downcast_ref(), Some(&"planted"), "{code}");
        assert_eq!(result("return 1"), Ok(Reply::Integer(1)));
    }
}

#[test]
fn the_syntax_and_the_size_are_checked() {
    assert_eq!(check(b"return 1"), Ok(()));
    assert_eq!(check(b"#!lua flags=no-writes\nreturn 1"), Ok(()));
    let ScriptError(message) = check(b"\nreturn return").expect_err("a syntax error");
    let expected =
        "ERR Error compiling script (new function): user_script:2: unexpected symbol near 'return'";
    assert_eq!(message, expected);
    let long = vec![b' '; super::TEXT_BYTES_MAX + 1];
    assert!(check(&long).is_err());
    assert_eq!(check(&long[1..]), Ok(()));
    assert!(super::is_read_only(b"#!lua flags=no-writes\n"));
    assert!(!super::is_read_only(b"#!lua flags=allow-oom\n"));
}

#[test]
fn many_values_fit_into_a_call() {
    let code = "local t = {} for i = 1, 7900 do t[i] = 'x' .. i end redis.call('SADD', unpack(t)) return t";
    let (result, host) = run(&script(code), &[], &[], Recorder::default());
    let Ok(Reply::Array(values)) = result else {
        panic!("{result:?}");
    };
    assert_eq!(values.len(), 7900);
    assert_eq!(host.commands[0].split(' ').count(), 7901);
}

const PATTERN: &[&str] = &[
    "a", "b", ".", "%a", "%W", "%d", "[ab]", "[^a]", "[a-c1]", "[%d_]", "*", "+", "-", "?", "(",
    ")", "()", "%1", "%b()", "%f[%w]", "$", "^", "%", "[", "]", "1", " ", "%s", "%%",
];
const TEXT: &[&str] = &["a", "b", "ab", "1", " ", "(", ")", "_", "%", "c"];

fn parts(parts: &'static [&'static str], max: usize) -> impl Strategy<Value = String> {
    vec(select(parts), 0..max).prop_map(|parts| parts.concat())
}

thread_local! {
    static NATIVE: Lua = Lua::new();
}

const ELEMENT: &[&str] = &[
    "'a',", "'',", "1,", "-0,", "0.1,", "1e15,", "2^63,", "1/0,", "nil,", "{},",
];
const POSITION: &[&str] = &["nil", "-1", "0", "1", "2", "2.5", "'3'", "7"];

proptest! {
    /// Compares the functions that replace or wrap those of Lua's own library with the originals.
    #[test]
    fn tables_behave_as_in_lua(elements in parts(ELEMENT, 6), first in select(POSITION), last in select(POSITION)) {
        let code = format!(
            "local t, r = {{{elements}}}, ''
            local function add(...)
                for i = 1, select('#', ...) do
                    local value = select(i, ...)
                    r = r .. '|' .. (type(value) == 'table' and 'table' or tostring(value))
                end
            end
            add(pcall(table.concat, t, ', ', {first}, {last})) add(pcall(table.concat, t))
            add(unpack(t, {first}, {last})) add(table.remove(t, {first})) add(unpack(t))
            return r"
        );
        let expected: String = NATIVE.with(|lua| lua.load(&code).set_name("@user_script").eval()).expect("no error");
        prop_assert_eq!(result(&code), Ok(text(&expected)));
    }

    /// Compares the matcher in `patterns.rs` with the one in Lua's own `string` library.
    #[test]
    fn patterns_match_as_in_lua(searched in parts(TEXT, 10), pattern in parts(PATTERN, 7)) {
        let code = format!(
            "local s, p, r = [=[{searched}]=], [=[{pattern}]=], {{}}
            local function add(...) for i = 1, select('#', ...) do r[#r + 1] = tostring((select(i, ...))) end end
            add(pcall(string.find, s, p)) add(pcall(string.match, s, p, 2)) add(pcall(string.gsub, s, p, '<%0%1>', 3))
            add(pcall(string.gsub, s, p, function(...) return select('#', ...) end))
            add(pcall(function() for a, b in string.gmatch(s, p) do add(a, b) end end))
            return table.concat(r, '|')"
        );
        let expected: String = NATIVE.with(|lua| lua.load(&code).set_name("@user_script").eval()).expect("no error");
        prop_assert_eq!(result(&code), Ok(text(&expected)));
    }
}
