-- SORT with patterns in BY or GET, which name other keys.
--
-- KEYS: the collection, and the destination of STORE
-- ARGV: order (number, bytes or unchanged), 1 if descending, number of elements to skip, maximum number of elements, BY pattern or
-- an empty string, GET patterns

local order, is_descending, skipped, limit, by = ARGV[1], ARGV[2] == '1', tonumber(ARGV[3]), tonumber(ARGV[4]), ARGV[5]

-- The value that a pattern names: the element replaces the first '*', and a hash field may follow '->'.
local function named(pattern, element)
  if pattern == '#' then
    return element
  end
  local star = string.find(pattern, '*', 1, true)
  if not star then
    return false
  end
  local rest, field = string.sub(pattern, star + 1), ''
  local arrow = string.find(rest, '->', 1, true)
  if arrow and arrow + 1 < #rest then
    rest, field = string.sub(rest, 1, arrow - 1), string.sub(rest, arrow + 2)
  end
  local key = string.sub(pattern, 1, star - 1) .. element .. rest
  local value
  if field == '' then
    value = redis.pcall('GET', key)
  else
    value = redis.pcall('HGET', key, field)
  end
  return type(value) == 'string' and value
end

local kind, elements = redis.call('TYPE', KEYS[1]).ok, {}
if kind == 'list' then
  elements = redis.call('LRANGE', KEYS[1], 0, -1)
elseif kind == 'set' then
  elements = redis.call('SMEMBERS', KEYS[1])
elseif kind == 'zset' then
  elements = redis.call('ZRANGE', KEYS[1], 0, -1)
elseif kind ~= 'none' then
  return redis.error_reply('WRONGTYPE Operation against a key holding the wrong kind of value')
end

if order ~= 'unchanged' then
  local items = {}
  for place, element in ipairs(elements) do
    local weight = element
    if by ~= '' then
      weight = named(by, element)
    end
    if order == 'number' then
      -- As in Redis, no value and an empty one mean 0.
      weight = tonumber((weight or '') == '' and 0 or weight)
      if not weight or weight ~= weight then
        return redis.error_reply("ERR One or more scores can't be converted into double")
      end
    end
    items[place] = {element = element, weight = weight, place = place}
  end
  table.sort(items, function(first, second)
    if first.weight == second.weight and order == 'bytes' then
      return first.place < second.place
    end
    if is_descending then
      first, second = second, first
    end
    local a, b = first.weight, second.weight
    if a == b then
      return first.element < second.element
    end
    -- Elements without a value come first.
    return not a or (b and a < b)
  end)
  for place, item in ipairs(items) do
    elements[place] = item.element
  end
elseif is_descending then
  local reversed = {}
  for place = #elements, 1, -1 do
    reversed[#reversed + 1] = elements[place]
  end
  elements = reversed
end

local results = {}
for place = skipped + 1, math.min(skipped + limit, #elements) do
  if #ARGV == 5 then
    results[#results + 1] = elements[place]
  end
  for get = 6, #ARGV do
    results[#results + 1] = named(ARGV[get], elements[place])
  end
end
if not KEYS[2] then
  return results
end
redis.call('DEL', KEYS[2])
for place, result in ipairs(results) do
  results[place] = result or ''
end
-- Each RPUSH copies the list, so it adds many elements.
for first = 1, #results, 1000 do
  redis.call('RPUSH', KEYS[2], unpack(results, first, math.min(first + 999, #results)))
end
return #results
