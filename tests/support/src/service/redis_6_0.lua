local redis = (function(server)
  local added_commands = {COPY = true, GETDEL = true, GETEX = true, ZMSCORE = true}
  local added_options = {
    ZADD = {GT = true, LT = true},
    ZRANGE = {BYSCORE = true, BYLEX = true, REV = true, LIMIT = true},
    SET = {GET = true, EXAT = true, PXAT = true},
  }
  local function is_too_new(name, ...)
    name = string.upper(name)
    local words, options = {...}, added_options[name] or {}
    for at = 2, #words do
      if options[string.upper(tostring(words[at]))] then return true end
    end
    return added_commands[name]
  end
  local checked = {}
  for _, way in ipairs({'call', 'pcall'}) do
    checked[way] = function(...)
      -- An invalid score makes the server return the same error as Redis 6.0 does for ZADD GT.
      if is_too_new(...) then return server[way]('ZADD', KEYS[1], 'invalid', 'x') end
      return server[way](...)
    end
  end
  return setmetatable(checked, {__index = server})
end)(redis)
