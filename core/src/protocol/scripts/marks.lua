-- Helpers for the two release scripts.

-- The mark of a run-once job stores its retention, from which inspection derives when the job was completed.
local function set_mark(key, ms)
  if ms ~= '0' then redis.call('SET', key, string.sub(key, -5) == ':once' and ms or 'spent', 'PX', ms) end
end

-- Writes the marks of a release, even on a full server. Call this before freeing the lock: a command that the ACL
-- denies ends the script, and must not leave a finished job without both its lock and its mark.
-- A retention of '0' skips that mark. `copies`: '0' = there are none, '1' = delete expired ones, '2' = also add one.
local function write_marks(fence, tombstone, ticket_mark, ticket_ms, job_mark, job_ms, copies)
  if ticket_ms == '0' and job_ms == '0' then return end
  if not pcall(set_mark, ticket_mark, ticket_ms) or not pcall(set_mark, job_mark, job_ms) then
    ignore_memory_limit(tombstone)
    set_mark(ticket_mark, ticket_ms)
    set_mark(job_mark, job_ms)
  end
  -- The job's mark rejects all of the job's tickets, so one copy is enough.
  if job_ms == '0' then job_mark, job_ms = ticket_mark, ticket_ms end
  if copies ~= '0' then update_copies(fence, copies == '2' and job_mark, job_ms) end
end

