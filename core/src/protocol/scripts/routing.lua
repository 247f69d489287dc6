-- Reports whether the server that runs this script has a member of the fencing counters. Writes nothing.
-- KEYS 1 a key that only decides how a proxy routes the call  2 fence
-- ARGV 1 member
-- -> 1 found | 0 not found, or ZSCORE is not allowed
if type(redis.pcall('ZSCORE', KEYS[2], ARGV[1])) == 'string' then return 1 end
return 0
