//! Scripts that crash a plain Lua 5.1 or an unpatched Redis, or that try to evade the limits on time and memory.

use bytes::Bytes;

use super::{
    ScriptError, check, run,
    tests::{Recorder, check_error, result, script, text},
};
use crate::wire::reply::Reply;

const MEMORY: &str = "its memory exceeded the limit of 16 MiB";
const TIME: &str = "its run time exceeded the limit";
/// Defines `sparse`, a table with 30 elements and the length 2^29.
const SPARSE: &str =
    "local fields = '' for i = 0, 29 do fields = fields .. '[' .. 2^i .. ']=1,' end
    local sparse = loadstring('return {' .. fields .. '}')() assert(#sparse == 2^29)";

/// Checks that a script is stopped if the CPU time is over after `polls_max` measurements.
#[track_caller]
fn check_stopped(code: &str, arguments: &[Bytes], polls_max: u32) {
    let host = Recorder {
        polls_max: Some(polls_max),
        ..Recorder::default()
    };
    let (result, _) = run(&script(code), &[], arguments, host);
    let is_stopped = matches!(&result, Err(ScriptError(message)) if message.contains(TIME));
    assert!(is_stopped, "{code}: {result:?}");
}

#[test]
fn unpack_refuses_every_large_range() {
    for range in [
        "0, 2^31 - 1",
        "-2^31, 2^31 - 1",
        "-2^31, -1",
        "-2^31, -2^31",
        "-2^31 + 1",
        "'0', '2147483647'",
        "2^32, 2^32 + 2^31 - 1",
        "2^31 - 1, 2^31",
        "0/0, 2^31 - 1",
        "-1/0, 1/0",
        "1, 8000",
    ] {
        let code = format!("return {{unpack({{1, 2, 3}}, {range})}}");
        check_error(&code, "user_script:1: too many results to unpack");
    }
    let count = "return select('#', unpack({}, 1, 7990)) + select('#', unpack({}, 2^31, 1))";
    assert_eq!(result(count), Ok(Reply::Integer(7990)));
    let filled = |count: usize| {
        format!("local t = {{}} for i = 1, {count} do t[i] = i end return #{{unpack(t)}}")
    };
    assert_eq!(result(&filled(7999)), Ok(Reply::Integer(7999)));
    check_error(&filled(8000), "user_script:1: too many results to unpack");
    check_error(
        "unpack({}, {})",
        "user_script:1: bad argument #2 to 'unpack' (number expected, got table)",
    );
}

#[test]
fn protected_calls_return_many_values() {
    let many = "local function many() return unpack({7}, 1, 100) end";
    for (code, expected) in [
        ("return select('#', pcall(many))", 101),
        ("return select('#', xpcall(many, error))", 101),
        ("return (select(2, xpcall(error, many)))", 7),
        (
            "return select('#', pcall(string.byte, ('x'):rep(50), 1, 50))",
            51,
        ),
        ("return tonumber((string.gsub('x', 'x', many)))", 7),
        ("return many()", 7),
    ] {
        assert_eq!(
            result(&format!("{many} {code}")),
            Ok(Reply::Integer(expected)),
            "{code}"
        );
    }
    for (call, expected) in [
        (
            "string.byte",
            "bad argument #1 to '?' (string expected, got no value)",
        ),
        ("error, 'own'", "own"),
        ("nil", "attempt to call a nil value"),
    ] {
        assert_eq!(
            result(&format!("return (select(2, pcall({call})))")),
            Ok(text(expected))
        );
    }
}

#[test]
fn the_name_of_a_chunk_survives_collections() {
    let code = "local padding = string.rep('do local x = \"a\" end ', 500)
        for i = 1, 200 do
            local parts = {'', padding, 'error(\"e\")'}
            local at = 1
            local loaded = load(function() at = at + 1 local garbage = string.rep('g', 1e5) .. i return parts[at] end,
                '=name' .. i .. '\\0rest')
            local _, message = pcall(loaded)
            if message ~= 'name' .. i .. ':1: e' then return message end
        end
        return 'intact'";
    assert_eq!(result(code), Ok(text("intact")));
}

#[test]
fn environments_metatables_and_bytecode_are_out_of_reach() {
    for name in ["getfenv", "setfenv", "newproxy", "debug", "dofile", "os"] {
        check_error(&format!("return {name}"), "nonexistent global variable");
    }
    for value in ["nil", "1", "true", "''", "type", "cjson.null"] {
        check_error(&format!("setmetatable({value}, {{}})"), "table expected");
    }
    for code in [
        "return select(2, loadstring(string.dump(function() end)))",
        "return select(2, loadstring(string.dump(function() end) .. string.rep(' ', 1e4)))",
        "local code = string.dump(function() end)
        return select(2, load(function() local part = code code = nil return part end))",
    ] {
        assert_eq!(result(code), Ok(text("attempt to load compiled code")));
    }
    assert!(check(&[b"\x1bLua".as_slice(), &[b' '; 10_000]].concat()).is_err());
}

#[test]
fn overflows_of_the_parser_and_the_libraries_are_errors() {
    for (code, expected) in [
        (
            "loadstring('return [' .. string.rep('=', 2^31 - 1) .. '[')",
            MEMORY,
        ),
        (
            "assert(loadstring('return [' .. string.rep('=', 1e5) .. '[x'))",
            "unfinished long string",
        ),
        ("struct.pack('>I2147483648', 1)", "integral size overflow"),
        ("struct.pack('>I4294967295', 1)", "integral size overflow"),
        ("struct.unpack('bc0', '\\255')", "data string too short"),
        ("struct.unpack('b', 'a', -2^63)", "data string too short"),
        (
            "struct.unpack(string.rep('b', 1e6), string.rep('x', 1e6))",
            "too many results",
        ),
        (
            "struct.unpack(string.rep('c1', 1e4), string.rep('x', 1e4))",
            "too many results",
        ),
        (
            "cmsgpack.unpack('\\219\\255\\255\\255\\255')",
            "Missing bytes",
        ),
        (
            "cmsgpack.unpack('\\221\\255\\255\\255\\255')",
            "Missing bytes",
        ),
        (
            "cmsgpack.unpack(string.rep('\\161x', 1e4))",
            "too many return values",
        ),
        (
            "cjson.decode_max_depth(1e9) cjson.decode(string.rep('[', 1e5))",
            "stack",
        ),
        (
            "cjson.encode_max_depth(1e9) local t = {} t[1] = t cjson.encode(t)",
            "stack",
        ),
        (
            "cjson.encode_max_depth(1e9) local t = {} t.x = t cjson.encode(t)",
            "stack",
        ),
        (
            "error(setmetatable({}, {__index = function() error('nested') end}))",
            "table value",
        ),
    ] {
        check_error(code, expected);
        assert_eq!(result("return 1"), Ok(Reply::Integer(1)));
    }
    assert_eq!(result("return bit.tohex(255, -2^31)"), Ok(text("000000FF")));
    let parameters = "local names = {} for i = 1, 190 do names[i] = 'p' .. i end
        local f = loadstring('return function(' .. table.concat(names, ',') .. ', ...) return 1 end')()
        return coroutine.wrap(function() return (f()) end)()";
    assert_eq!(result(parameters), Ok(Reply::Integer(1)));
}

#[test]
fn many_references_do_not_exhaust_the_interpreter() {
    let iterators = "local t = {} for i = 1, 10000 do t[i] = string.gmatch('a' .. i, '%d+') end return t[10000]()";
    assert_eq!(result(iterators), Ok(text("10000")));
    // A script may fail near the limit of references, but must not panic.
    for call in ["cmsgpack.pack", "redis.call", "bit.bor", "cjson.new"] {
        for count in [7900, 7970, 7980, 7990, 7996] {
            let _may_fail = result(&format!(
                "local s, t = string.rep('1', 2049), {{}} for i = 1, {count} do t[i] = s end
                pcall({call}, unpack(t)) {call}(unpack(t))"
            ));
            assert_eq!(result("return 1"), Ok(Reply::Integer(1)));
        }
    }
}

#[test]
fn tables_with_a_huge_length_are_refused() {
    for call in [
        "table.insert(sparse, 1, 1)",
        "table.remove(sparse, 1)",
        "table.remove(sparse, 2^32 + 1)",
        "table.sort(sparse, rawequal)",
    ] {
        let expected = "length 536870912 exceeds the limit of 4194304";
        check_error(&format!("{SPARSE} {call}"), expected);
    }
    for position in ["2^31", "2^32 + 2^31", "0/0"] {
        let code = format!("table.insert({{}}, {position}, 1)");
        check_error(&code, "position out of bounds");
    }
}

#[test]
fn loops_of_the_c_library_are_interrupted() {
    let fill = |element: &str| format!("local t = {{}} for i = 1, 1000 do t[i] = {element} end");
    // Filling and inspecting such a table takes fewer than 200 measurements.
    for code in [
        format!("local s = string.rep('x', 1e4) {} table.sort(t)", fill("s")),
        format!("local s = string.rep('x', 1e3) {} table.sort(t)", fill("s")),
        format!("{} table.sort(t, rawequal)", fill("i")),
        format!("local m = {{__lt = rawequal}} {} table.sort(t)", fill("setmetatable({}, m)")),
        format!("{SPARSE} table.foreachi(sparse, getmetatable)"),
        format!("{SPARSE} table.foreachi(sparse, function() end)"),
        "loadstring('return x' .. string.rep(' or x', 2e5))".to_owned(),
        "pcall(loadstring, 'return x' .. string.rep(' or x', 2e5)) return 1".to_owned(),
        "local function f(n) if n > 0 then coroutine.wrap(f)(n - 1) coroutine.wrap(f)(n - 1) end end f(40)".to_owned(),
    ] {
        check_stopped(&code, &[], 200);
    }
}

#[test]
fn slow_instructions_are_interrupted_early() {
    let code = "local s = string.rep('x', 1e5) for i = 1, 200 do local joined = s .. i end";
    check_stopped(code, &[], 3);
    check_stopped("return 1", &vec![Bytes::from("argument"); 1000], 100);
}

#[test]
fn a_script_with_full_memory_cannot_catch_its_time_limit() {
    let code = "local kept
        local function fill() while true do kept = {kept} end end
        local function spin() while true do end end
        local long = string.rep('x', 7e6) local longer = string.rep('y', 7e6)
        while true do pcall(fill) pcall(bit.bor) pcall(spin) end";
    let host = Recorder {
        checks_max: Some(2000),
        ..Recorder::default()
    };
    assert!(run(&script(code), &[], &[], host).0.is_err());
}

#[test]
fn a_script_that_is_slow_to_compile_is_refused() {
    let code = format!("local x return x{}", " or x".repeat(200_000));
    let ScriptError(message) = check(code.as_bytes()).expect_err("a refusal");
    assert!(message.contains("more than 500ms of CPU time"), "{message}");
    let long = format!("{}\nreturn return", "do end ".repeat(1000));
    let ScriptError(message) = check(long.as_bytes()).expect_err("a syntax error");
    assert!(message.ends_with("(new function): user_script:2: unexpected symbol near 'return'"));
    let long = format!("{}\nx = 1", "do end ".repeat(1000));
    check_error(&long, "user_script:2: Attempt to modify a readonly table");
}

#[test]
fn copies_outside_the_interpreter_count_towards_the_limit() {
    let repeated = |element: &str| {
        format!("local s, t = string.rep('x', 1e6), {{}} for i = 1, 7000 do t[i] = {element} end")
    };
    for code in [
        format!("{} redis.call('RPUSH', unpack(t))", repeated("s")),
        format!("{} table.concat(t)", repeated("s")),
        format!("{} table.concat(t, s)", repeated("''")),
        format!("{} cmsgpack.pack(t)", repeated("s")),
        format!("{} return t", repeated("s")),
        format!("{} return t", repeated("{ok = s}")),
        format!("{} return t", repeated("{err = s}")),
        format!("{} return t", repeated("{big_number = s}")),
        "cjson.encode(string.rep('\\1', 3e6))".to_owned(),
        "local s = string.rep('x', 1e6)
        local function f() string.gsub('ab', '.', function(c) return c == 'a' and s or f() end) end f()".to_owned(),
    ] {
        check_error(&code, MEMORY);
    }
}

#[test]
fn the_garbage_of_a_script_does_not_raise_the_limit_of_the_next() {
    let keep = |megabytes: u32| {
        format!(
            "local t = {{}} for i = 1, {megabytes} do t[i] = string.rep(string.char(i), 2^20) end return gcinfo()"
        )
    };
    assert!(result(&keep(14)).is_ok());
    let Ok(Reply::Integer(kibibytes)) = result("return gcinfo()") else {
        panic!("no number");
    };
    assert!(kibibytes < 2048, "{kibibytes}");
    check_error(&keep(17), MEMORY);
}
