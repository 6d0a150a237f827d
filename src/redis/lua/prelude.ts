// The Lua code that every engine runs once, before its globals become read-only. It corrects the engine where
// the engine differs from Redis.
//
// The engine is built for 32 bits, passes numbers to commands with only 14 digits, loses errors that are
// tables, and overruns its stack on nested replies. `host(name, ...)` calls a JavaScript function in
// `engine.ts`.

/**
 * The type tags with which Lua passes a script's reply to JavaScript. A nested reply is flattened into one
 * list. In that list a string is a single item. Any other value is two items: one of these tags, and its
 * payload.
 */
export const replyTags = {
  null: 0,
  integer: 1,
  boolean: 2,
  status: 3,
  error: 4,
  double: 5,
  bigNumber: 6,
  verbatim: 7,
  array: 8,
  map: 9,
  set: 10,
} as const

const wideIntegersLua = `
local function isWide(number, conversion)
  return number and (number ~= number or number >= 2^31 or number < (find(conversion, '[di]') and -2^31 or 0))
end

function string.format(pattern, ...)
  if type(pattern) ~= 'string' then return (format(pattern, ...)) end
  local args, at = {...}, 0
  pattern = gsub(pattern, '%%([-+ #0]*)(%d?%d?)(%.?%d?%d?)(.)', function(flags, width, precision, conversion)
    if conversion == '%' then return end
    at = at + 1
    if not find(conversion, '[diouxX]') or not isWide(tonumber(args[at] or ''), conversion) then return end
    args[at] = host('formatInteger', exact(args[at]), flags, width, precision, conversion)
    return '%s'
  end)
  return (format(pattern, unpack(args, 1, select('#', ...))))
end

function _G.tonumber(...)
  local number, text, base = tonumber(...), ...
  if not number or not base or tonumber(base) == 10 then return number end
  local sign, digits = match(text, '(%-?)(%w+)')
  if tonumber(base) == 16 then digits = gsub(digits, '^0[xX]', '') end
  local high, low = 0, 0
  for digit in string.gmatch(digits, '.') do
    low = low * base + tonumber(digit, base)
    high, low = high * base + floor(low / 2^32), low % 2^32
  end
  number = high * 2^32 + low
  if number >= 2^64 then return 2^64 end
  return sign == '-' and number > 0 and 2^64 - number or number
end

-- Replaces the integers of more than 4 bytes in a layout by strings. Also returns those fields by their position,
-- and the positions of the other integers.
local function narrow(layout, isUnpacking)
  local fields, short, at, order = {}, {}, 0, '<'
  local narrowed = gsub(layout, '([%a<>])(%d*)', function(letter, digits)
    if letter == '<' or letter == '>' then order = letter return end
    if letter == 'x' or (isUnpacking and letter == 'c' and digits == '0') then return end
    at = at + 1
    local size = find(letter, '[lLT]') and 8 or find(letter, '[iI]') and tonumber(digits) or 0
    if size <= 4 and find(letter, '[bBhHiI]') then short[#short + 1] = at end
    if size <= 4 or size > 32 then return end
    if find(layout, '!') then error('a layout with integers of more than 4 bytes must not use alignment') end
    fields[at] = {size, order, letter}
    return 'c' .. size
  end)
  return narrowed, fields, short
end

local structPack, structUnpack, structSize = struct.pack, struct.unpack, struct.size

function struct.pack(layout, ...)
  local args, narrowed, fields, short = {...}, narrow(layout)
  for _, at in ipairs(short) do
    local number = tonumber(args[at] or '')
    if number then args[at] = number >= -2^63 and number < 2^64 and math.modf(number) % 2^32 or 0 end
  end
  for at, field in pairs(fields) do args[at] = host('packInteger', exact(args[at]), unpack(field)) end
  return structPack(narrowed, unpack(args, 1, select('#', ...)))
end

-- One field at a time, because 'c0' takes its length from the field before it, which the engine must get as a number.
local function unpackEach(layout, data, position)
  local values, order = {}, '<'
  for option in string.gmatch(layout, '[^ ]%d*') do
    if option == '<' or option == '>' then order = option end
    if option == 'c0' then
      local length = tonumber(table.remove(values) or '')
      if not length then error("format 'c0' needs a previous size") end
      if length < 0 or length > #data then error("bad argument #2 to 'unpack' (data string too short)") end
      option = length >= 1 and 'c' .. floor(length) or ''
      if option == '' then values[#values + 1] = '' end
    end
    local value, following = struct.unpack(order .. option, data, position)
    if following then values[#values + 1] = value end
    position = following or value
  end
  values[#values + 1] = position
  return unpack(values)
end

function struct.unpack(layout, ...)
  local narrowed, fields = narrow(layout, true)
  if find(layout, 'c0%f[%D]') and not find(layout, '!') then return unpackEach(layout, ...) end
  local values = {structUnpack(narrowed, ...)}
  for at, field in pairs(fields) do values[at] = tonumber(host('unpackInteger', values[at], unpack(field))) end
  return unpack(values)
end

function struct.size(layout) return structSize((narrow(layout))) end

local function hasWideKey(value, depth)
  if type(value) ~= 'table' or depth > 1000 then return false end
  for key, item in next, value do
    if type(key) == 'number' and key >= 2^31 or hasWideKey(item, depth + 1) then return true end
  end
  return false
end

local encode, sparseArrays = cjson.encode, cjson.encode_sparse_array

-- Redis encodes a table with a key of 2^31 or more as an object. The engine takes it for a sparse array.
function cjson.encode(...)
  local succeeded, text = pcall(encode, ...)
  if not succeeded and find(text, 'sparse array') and hasWideKey((...), 1) then
    local converts = sparseArrays()
    sparseArrays(true)
    succeeded, text = pcall(encode, ...)
    sparseArrays(converts)
  end
  if succeeded then return text end
  -- After a tail call the caller has no position. Then report the prelude's, which describe replaces.
  error((gsub(text, "to '%?'", "to 'encode'")), select(2, pcall(error, '', 3)) == '' and 1 or 2)
end

local messagePack = cmsgpack.pack

local function packExactly(value, depth)
  if type(value) == 'number' and (value >= 2^63 or value < -2^63) then
    if structUnpack('f', structPack('f', value)) == value then return structPack('>Bf', 0xca, value) end
    return structPack('>Bd', 0xcb, value)
  end
  if type(value) ~= 'table' then return messagePack(value) end
  if depth == 16 then return messagePack(nil) end
  local count, isArray, parts = 0, true, {}
  for _ in next, value do count = count + 1 end
  for at = 1, count do isArray = isArray and rawget(value, at) ~= nil end
  local short, long = isArray and 0x90 or 0x80, isArray and 0xdc or 0xde
  parts[1] = count < 16 and string.char(short + count)
    or count < 2^16 and structPack('>BH', long, count) or structPack('>BI4', long + 1, count)
  for key, item in (isArray and ipairs or pairs)(value) do
    parts[#parts + 1] = (isArray and '' or packExactly(key, depth + 1)) .. packExactly(item, depth + 1)
  end
  return table.concat(parts)
end

local largest, smallest = messagePack(2^64), messagePack(-2^64)

-- The engine packs a number beyond 64 bits as the nearest integer of 64 bits. Redis packs it as a float.
function cmsgpack.pack(...)
  local packed = messagePack(...)
  if not find(packed, largest, 1, true) and not find(packed, smallest, 1, true) then return packed end
  local parts = {...}
  for at = 1, select('#', ...) do parts[at] = packExactly(parts[at], 0) end
  return table.concat(parts)
end
`

const libraryLua = `
local function raise(message) error({err = 'ERR ' .. message}) end

local function call(...)
  local args, count = {...}, select('#', ...)
  if count == 0 then return {err = 'ERR Please specify at least one argument for this redis lib call'} end
  for at = 1, count do
    local kind = type(args[at])
    if kind == 'number' then args[at] = exact(args[at])
    elseif kind ~= 'string' then return {err = 'ERR Lua redis lib command arguments must be strings or integers'} end
  end
  local reply = host('call', unpack(args))
  if protocol == 2 then return reply end
  if type(reply) == 'table' then for at = 1, #reply do reply[at] = reply[at] or nil end end
  return reply or nil
end

redis.pcall = call

function redis.call(...)
  local reply = call(...)
  if type(reply) == 'table' and reply.err then error(reply) end
  return reply
end

function redis.setresp(version)
  version = math.modf(tonumber(version or '') or 0)
  if version ~= 2 and version ~= 3 then raise('RESP version must be 2 or 3.') end
  protocol = version
end

function redis.error_reply(message)
  if type(message) ~= 'string' then return {err = 'ERR wrong number or type of arguments'} end
  message = gsub(message, '^%-', '')
  return {err = find(message, ' ') and message or 'ERR ' .. message}
end

function redis.status_reply(message)
  if type(message) ~= 'string' then return {err = 'ERR wrong number or type of arguments'} end
  return {ok = message}
end

-- Scripts do not write to the node's log.
function redis.log(...)
  if select('#', ...) < 2 then raise('redis.log() requires two arguments or more.') end
  local level = tonumber((...) or '')
  if not level then raise('First argument must be a number (log level).') end
  if not (level > -1 and level < 4) then raise('Invalid debug level.') end
end

-- These functions do nothing, because every write of a script is replicated.
function redis.replicate_commands() return true end
function redis.set_repl() end
function redis.breakpoint() return false end
function redis.debug() end
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL = 0, 1, 2, 2, 3

function math.randomseed(seed) host('seed', exact(seed)) end

function math.random(...)
  local count, fraction, low, high = select('#', ...), host('random') % (2^31 - 1) / (2^31 - 1), ...
  if count == 0 then return fraction end
  if count > 2 then error('wrong number of arguments') end
  if count == 1 then low, high = 1, low end
  low, high = math.modf(low), math.modf(high)
  if low > high then error('bad argument #' .. count .. " to 'random' (interval is empty)") end
  return floor(fraction * (high - low + 1)) + low
end

local function reword(message)
  message = gsub(message, "to '%l+(%u%l*ack)'", function(name) return "to '" .. string.lower(name) .. "'" end)
  return (gsub(message, '__RLUA_E__:global%-read:(.*)', "Script attempted to access nonexistent global variable '%1'"))
end

local function caught(succeeded, ...)
  if succeeded then return true, ... end
  local failure = ...
  if type(failure) == 'table' and type(rawget(failure, 'err')) == 'string' then return false, failure.err end
  return false, type(failure) == 'string' and gsub(reword(failure), '^prelude:%d+: ', '') or failure
end

function _G.pcall(...) return caught(pcall(...)) end
`

const repliesLua = `
local function field(value, name, kind)
  local found = rawget(value, name)
  return type(found) == kind and found
end

local function put(list, tag, value)
  local length = #list
  list[length + 1], list[length + 2] = tag, value
  return length + 2
end

local function flatten(list, value, depth)
  local kind = type(value)
  -- Each item takes far more memory outside of Lua. The error escapes the script, and so counts as a lack of memory.
  if #list > 500000 then error('the reply is too long') end
  if kind == 'string' then list[#list + 1] = value return end
  if kind == 'number' then return put(list, ${replyTags.integer}, value < 2^63 and value or -2^63) end
  if kind == 'boolean' and protocol == 3 then return put(list, ${replyTags.boolean}, value and 1 or 0) end
  if value == true then return put(list, ${replyTags.integer}, 1) end
  if kind ~= 'table' then return put(list, ${replyTags.null}, 0) end
  if depth > 1000 then return put(list, ${replyTags.error}, 'ERR reached lua stack limit') end
  if field(value, 'err', 'string') then return put(list, ${replyTags.error}, value.err) end
  if field(value, 'ok', 'string') then return put(list, ${replyTags.status}, value.ok) end
  if field(value, 'double', 'number') then return put(list, ${replyTags.double}, exact(value.double)) end
  if field(value, 'big_number', 'string') then return put(list, ${replyTags.bigNumber}, value.big_number) end
  local text = field(value, 'verbatim_string', 'table')
  if text and field(text, 'format', 'string') and field(text, 'string', 'string') then
    return put(list, ${replyTags.verbatim}, format('%-3.3s:', text.format) .. text.string)
  end
  local map, set = field(value, 'map', 'table'), field(value, 'set', 'table')
  local count = put(list, map and ${replyTags.map} or set and ${replyTags.set} or ${replyTags.array}, 0)
  for key, item in ((map or set) and pairs or ipairs)(map or set or value) do
    list[count] = list[count] + 1
    if map or set then flatten(list, key, depth + 1) end
    if map or not set then flatten(list, item, depth + 1) end
  end
end
`

const entryPointLua = `
local running
-- The cache has weak values, so that compiled scripts never take memory from the running script.
local compiled = setmetatable({}, {__mode = 'v'})

-- Returns the script's innermost line on the call stack. After a tail call there may be none.
local function position()
  for level = 3, 20 do
    local found = match(select(2, pcall(error, '', level)), '^user_script:%d+')
    if found then return found end
  end
  return find(host('source'), '\\n') and 'user_script' or 'user_script:1'
end

local function describe(failure)
  local where = position()
  local message = type(failure) == 'table' and (field(failure, 'err', 'string') or 'ERR unknown error')
    or 'ERR ' .. gsub(reword(tostring(failure)), '^prelude:%d+', where)
  return {err = message .. ' script: ' .. running .. ', on @' .. where .. '.'}
end

function redis.__run(sha, compileOnly)
  if running then raise('A script must not run another script') end
  local script, failure = compiled[sha]
  if not script then script, failure = loadstring(host('source'), '@user_script') end
  if not script then return {${replyTags.error}, 'ERR Error compiling script (new function): ' .. failure} end
  compiled[sha] = script
  if compileOnly then return {sha} end
  running, protocol = sha, 2
  local list, succeeded, result = {}, xpcall(script, describe)
  running = nil
  -- Lua does not collect when memory runs out, so the garbage of this script could make the next one fail.
  if gcinfo() > 512 then collectgarbage() end
  if not succeeded and type(result) ~= 'table' then result = {err = 'ERR ' .. tostring(result)} end
  flatten(list, result, 1)
  return list
end
`

export const prelude = `
local host, pcall, tonumber, type, floor = redis.pcall, pcall, tonumber, type, math.floor
local format, find, gsub, match = string.format, string.find, string.gsub, string.match
local protocol = 2
local function exact(number) return format('%.17g', number) end
${wideIntegersLua}${libraryLua}${repliesLua}${entryPointLua}`
