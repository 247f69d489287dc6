-- Checks whether the server that runs this script has a given fencing counter. Different results for different first
-- keys reveal a proxy that routes scripts to several servers.
-- KEYS 1 a key that only affects routing  2 fencing counters
-- ARGV 1 member
-- -> 1 found | 0 not found, or ZSCORE is denied
if type(redis.pcall('ZSCORE', KEYS[2], ARGV[1])) == 'string' then return 1 end
return 0
