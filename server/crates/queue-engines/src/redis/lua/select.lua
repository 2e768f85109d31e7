-- Selection of messages, for `scan.lua` and `retry.lua`. The first argument after the settings has the conditions.

local filter = cjson.decode(ARGV[2])

local function has_error(text)
  text = string.lower(text)
  for capital, letter in pairs(filter.error.letters) do text = string.gsub(text, capital, letter) end
  return string.find(text, filter.error.text, 1, true)
end

local function is_selected(m)
  local state = m[STATE]
  local is_delayed = state == 'delayed' or state == 'blocked'
  if is_delayed then state = 'ready' end
  return (not filter.state or filter.state == state)
    and (not filter.key or filter.key == m[KEY])
    and (not filter.error or has_error(m[ERROR_CODE]) or has_error(m[ERROR_TEXT]))
    and (not filter.since_ms or m[SENT] >= filter.since_ms)
    and (not filter.until_ms or m[SENT] < filter.until_ms)
    and (filter.delayed == nil or filter.delayed == is_delayed)
end

