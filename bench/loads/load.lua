-- What wrk does: sends one of the prepared requests after the other, drawn at random, and tells the outcome as JSON.
--
-- The requests lie ready as bytes in a file, so that the generator spends nothing on making them: each its length in ten
-- digits and a newline, then itself.

local addresses = {}
local threads = 0

local function lookup()
  for host, port in os.getenv("BENCH_NODES"):gmatch("([^:,]+):(%d+)") do
    addresses[#addresses + 1] = wrk.lookup(host, port)[1]
  end
end

function setup(thread)
  if #addresses == 0 then lookup() end
  threads = threads + 1
  thread.addr = addresses[(threads - 1) % #addresses + 1]
  thread:set("number", threads)
end

local requests = {}

function init()
  math.randomseed(tonumber(os.getenv("BENCH_SEED")) + number)
  local file = io.open(os.getenv("BENCH_REQUESTS"), "rb")
  while true do
    local length = file:read(11)
    if length == nil then break end
    requests[#requests + 1] = file:read(tonumber(length))
  end
  file:close()
end

local alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"

local function base64(text)
  local codes = {}
  for at = 1, #text, 3 do
    local a, b, c = text:byte(at, at + 2)
    local group = a * 65536 + (b or 0) * 256 + (c or 0)
    for place = 0, 3 do
      local digit = math.floor(group / 64 ^ (3 - place)) % 64
      codes[#codes + 1] = at + place - 1 > #text and ("="):byte() or alphabet:byte(digit + 1)
    end
  end
  return string.char(unpack(codes))
end

local keys = tonumber(os.getenv("BENCH_KEYS"))
local prefix = "bench/"
local encodedPrefix = base64(prefix)

-- With BENCH_KEYS above 0, the request gets a key drawn from so many. etcd's has it in base64.
function request()
  local prepared = requests[math.random(#requests)]
  if keys == 0 then return prepared end
  local key = string.format("%s%08d", prefix, math.random(keys) - 1)
  local at = prepared:find(encodedPrefix, 1, true)
  if at then key = base64(key) else at = prepared:find(prefix, 1, true) end
  return prepared:sub(1, at - 1) .. key .. prepared:sub(at + #key)
end

function done(summary, latency)
  local errors = summary.errors
  io.write(string.format(
    '\n{"requests":%d,"seconds":%f,"p50":%f,"p99":%f,"p999":%f,"failed":%d}\n',
    summary.requests, summary.duration / 1e6,
    latency:percentile(50) / 1e3, latency:percentile(99) / 1e3, latency:percentile(99.9) / 1e3,
    errors.connect + errors.read + errors.write + errors.status + errors.timeout
  ))
end
