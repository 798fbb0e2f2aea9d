-- Calls a library function. ARGV[1] is its name, such as `string.rep`. Each further element describes an argument: a
-- number, a quote followed by a string, or the name of one of these values.
local cycle = {}
cycle[1], cycle.self = cycle, cycle
local values = {
    ["#true"] = true,
    ["#list"] = { 3, "b", 1.5, "a" },
    ["#holes"] = { [1] = 1, [2] = 2, [4] = 4, [2 ^ 31 - 1] = 5, [-1] = 6 },
    ["#cycle"] = cycle,
    ["#function"] = function(...) return ... end,
    ["#native"] = rawequal,
    ["#null"] = cjson.null,
}

local called = _G
for name in string.gmatch(ARGV[1], "[^.]+") do called = called[name] end

local arguments = {}
for index = 2, #ARGV do
    local text = ARGV[index]
    arguments[index - 1] = string.sub(text, 1, 1) == '"' and string.sub(text, 2) or tonumber(text) or values[text]
end
return { pcall(called, unpack(arguments, 1, #ARGV - 1)) }
