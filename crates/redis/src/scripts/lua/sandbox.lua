-- Prepares the interpreter. Receives the libraries written in Rust, the Rust functions that only this file calls, and
-- the handler of errors that end a script. Returns the environment of scripts and the function that runs a script.
local libraries, helpers, explain = ...
local caught, check_time, count_coroutine, gmatch, is_native, next_match =
    helpers.caught, helpers.check_time, helpers.count_coroutine, helpers.gmatch, helpers.is_native, helpers.next_match

-- Scripts replace neither these functions nor the ones that they call.
local error, getmetatable, load, loadstring, next, rawget, rawset, select, setmetatable, tostring, type, unpack =
    error, getmetatable, load, loadstring, next, rawget, rawset, select, setmetatable, tostring, type, unpack
local byte, collectgarbage, find, pcall, resume, sub, tonumber, xpcall =
    string.byte, collectgarbage, string.find, pcall, coroutine.resume, string.sub, tonumber, xpcall
local concat, insert, remove, sort = libraries.table.concat, table.insert, table.remove, table.sort

-- The C library converts positions to 32-bit integers.
local POSITION_MAX = 2 ^ 31 - 1
-- Maximum number of values that a C function can return.
local RESULTS_MAX = 8000
-- Maximum length of a table whose elements the C library moves. Only a table with holes can be longer, and its length
-- can be 2^29 with a few dozen elements.
local LENGTH_MAX = 2 ^ 22
-- The time limit is checked before the elements of a longer table are moved.
local SHORT_LENGTH = 10000
-- Number of bytes that the compiler reads between two checks of the time limit.
local PIECE_BYTES = 1024

local READ_ONLY = "Attempt to modify a readonly table"

-- The set of read-only tables. They are empty, and find their fields through their metatables. rawset and table.insert would
-- change them nevertheless.
local is_read_only = {}

local function refuse()
    error(READ_ONLY, 2)
end

local function read_only(fields)
    local proxy = setmetatable({}, { __index = fields, __newindex = refuse, __metatable = false })
    is_read_only[proxy] = true
    return proxy
end

local function extended(library, additions)
    local fields = {}
    for name, value in next, library do fields[name] = value end
    for name, value in next, additions do fields[name] = value end
    return fields
end

-- The C functions pcall and xpcall add their status without checking the stack, which has room for 20 values. A function
-- that they call therefore returns many results as PACKED, a table and their number.
local PACKED = {}

local function fit(...)
    local count = select("#", ...)
    if count < 16 then return ... end
    return PACKED, { ... }, count
end

-- The expression hides the name `f` from error messages.
local function call(f, ...)
    return fit((f or nil)(...))
end

-- Errors of Rust functions reach scripts as strings or tables. After the time limit, `caught` fails for every error.
local function results(as_table, is_ok, ...)
    if not is_ok then return false, caught((...), as_table) end
    if (...) ~= PACKED then return true, ... end
    local _, packed, count = ...
    return true, unpack(packed, 1, count)
end

-- Raises an error at the line of the script that has called a function of this file.
local function refuse_type(number, name, expected, value)
    error("bad argument #" .. number .. " to '" .. name .. "' (" .. expected .. " expected, got " .. type(value) .. ")", 3)
end

local globals = {
    _VERSION = _VERSION,
    assert = assert,
    error = error,
    gcinfo = gcinfo,
    getmetatable = getmetatable,
    ipairs = ipairs,
    next = next,
    pairs = pairs,
    rawequal = rawequal,
    rawget = rawget,
    select = select,
    setmetatable = setmetatable,
    tonumber = tonumber,
    tostring = tostring,
    type = type,
}

-- The C function overflows when it computes the size of a large range, and then writes beyond the stack.
function globals.unpack(t, first, last)
    if type(t) ~= "table" then refuse_type(1, "unpack", "table", t) end
    local from, to = 1, #t
    if first ~= nil then from = tonumber(first) or refuse_type(2, "unpack", "number", first) end
    if last ~= nil then to = tonumber(last) or refuse_type(3, "unpack", "number", last) end
    if to - from <= -1 then return end
    -- The arguments of the C function share its stack with the results.
    local arguments = last ~= nil and 3 or first ~= nil and 2 or 1
    -- This condition is also true for NaN.
    if not (to - from < RESULTS_MAX - arguments and from >= -POSITION_MAX and to < POSITION_MAX) then
        error("too many results to unpack", 2)
    end
    if arguments == 1 then return unpack(t) end
    if arguments == 2 then return unpack(t, from) end
    return unpack(t, from, to)
end

function globals.pcall(f, ...)
    return results(false, pcall(call, f, ...))
end

-- Calls the handler after the stack has been unwound.
function globals.xpcall(f, ...)
    if select("#", ...) == 0 then error("bad argument #2 to 'xpcall' (value expected)", 2) end
    local handler = ...
    local function handled(is_ok, ...)
        if is_ok then return true, ... end
        return false, (select(2, results(true, pcall(call, handler, ...))))
    end
    return handled(results(true, pcall(call, f)))
end

function globals.rawset(t, ...)
    if is_read_only[t] then error(READ_ONLY, 0) end
    return rawset(t, ...)
end

-- The interpreter decides when to collect garbage.
function globals.collectgarbage(option)
    if option == "count" then return collectgarbage("count") end
    return 0
end

-- Compiles a long text in pieces, because the compiler can only be interrupted while it reads.
local function load_pieces(text, name)
    -- The compiler does not protect the name from the garbage collector. The argument of `load` does, provided that it
    -- is the same string. The compiler cuts the name at a NUL, so the argument must not contain one.
    name = sub(name, 1, (find(name, "\0", 1, true) or 0) - 1)
    local at = 1
    local compiled, failure = load(function()
        check_time()
        at = at + PIECE_BYTES
        return sub(text, at - PIECE_BYTES, at - 1)
    end, name)
    if compiled then return compiled end
    return nil, caught(failure, false)
end

function globals.loadstring(text, name)
    check_time()
    if type(text) ~= "string" then return loadstring(text, name) end
    -- Compiled code is not checked, and could crash the process.
    if byte(text) == 27 then return nil, "attempt to load compiled code" end
    if #text <= PIECE_BYTES then return loadstring(text, name) end
    return load_pieces(text, name or text)
end

function globals.load(read, name)
    local parts = {}
    while true do
        local part = read()
        if part == nil or part == "" then break end
        parts[#parts + 1] = part
    end
    return globals.loadstring(concat(parts), name or "=(load)")
end

local strings = extended(string, libraries.string)

function strings.gmatch(...)
    local text, pattern = gmatch(...)
    local at = 0
    local function advance(next_at, ...)
        at = next_at
        return ...
    end
    return function() return advance(next_match(text, pattern, at)) end
end
strings.gfind = strings.gmatch

globals.string = read_only(strings)
globals.math = read_only(extended(math, libraries.math))

local tables = extended(table, libraries.table)

-- Call this before the C library moves the elements of a table that is longer than SHORT_LENGTH.
local function check_length(t, name)
    if #t > LENGTH_MAX then
        error("bad argument #1 to '" .. name .. "' (length " .. #t .. " exceeds the limit of " .. LENGTH_MAX .. ")", 3)
    end
    check_time()
end

-- Wraps a C function in a Lua function. A loop in C can only be interrupted while it calls a Lua function.
local function interruptible(f)
    if not is_native(f) then return f end
    return function(one, other) return (f(one, other)) end
end

function tables.insert(t, ...)
    if is_read_only[t] then error(READ_ONLY, 0) end
    if type(t) ~= "table" then refuse_type(1, "insert", "table", t) end
    if select("#", ...) > 1 then
        -- The C function would move everything from a negative position on.
        local position = tonumber((...)) or 0
        if not (position >= 0 and position <= POSITION_MAX) then
            error("bad argument #2 to 'insert' (position out of bounds)", 2)
        end
        if #t > SHORT_LENGTH then check_length(t, "insert") end
    end
    return insert(t, ...)
end

function tables.remove(t, position)
    if type(t) ~= "table" then refuse_type(1, "remove", "table", t) end
    if position ~= nil and #t > SHORT_LENGTH then check_length(t, "remove") end
    return remove(t, position)
end

-- Whether the C library sorts a table quickly in any order. In the worst case, it compares each element with all others.
local function is_quick_to_sort(t)
    local length, bytes = #t, 0
    if length > SHORT_LENGTH then return false end
    for index = 1, length do
        local element = rawget(t, index)
        local kind = type(element)
        if kind == "string" then
            if #element > 1024 then return false end
            bytes = bytes + #element
        elseif kind == "table" and getmetatable(element) ~= nil then
            return false
        end
    end
    return length * bytes < 2e8
end

local function ascending(one, other)
    return one < other
end

function tables.sort(t, is_less)
    if type(t) ~= "table" then refuse_type(1, "sort", "table", t) end
    check_length(t, "sort")
    if is_less ~= nil then return sort(t, interruptible(is_less)) end
    return sort(t, not is_quick_to_sort(t) and ascending or nil)
end

for _, name in next, { "foreach", "foreachi" } do
    local visit_all = table[name]
    tables[name] = function(t, f)
        if type(t) ~= "table" then refuse_type(1, name, "table", t) end
        if type(f) ~= "function" then refuse_type(2, name, "function", f) end
        return visit_all(t, interruptible(f))
    end
end

globals.table = read_only(tables)

local coroutines = extended(coroutine, {
    resume = function(...) return results(true, resume(...)) end,
})

-- Each coroutine counts its instructions from 0, so a short one ends before the first check of the time limit.
for _, name in next, { "create", "wrap" } do
    local start = coroutine[name]
    coroutines[name] = function(f)
        if type(f) ~= "function" then error("bad argument #1 to '" .. name .. "' (Lua function expected)", 2) end
        count_coroutine()
        return start(f)
    end
end

globals.coroutine = read_only(coroutines)
for _, name in next, { "bit", "cjson", "cmsgpack", "redis", "struct" } do
    globals[name] = read_only(libraries[name])
end

-- Methods of strings.
local string_metatable = getmetatable("")
string_metatable.__index = strings
string_metatable.__metatable = read_only({ __index = globals.string })

setmetatable(globals, {
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
})
local environment = read_only(globals)
globals._G = environment

local function run(script, keys, arguments)
    globals.KEYS, globals.ARGV = keys, arguments
    local is_ok, result = xpcall(function() return (script()) end, explain)
    globals.KEYS, globals.ARGV = nil, nil
    return is_ok, result
end

return environment, run
