"""Locks for queued jobs: `celery`, `rq`, `arq` and `dramatiq`.

Each adapter requires its queue library. A job gets its lock in one of two ways:

* **When it is published.** The publisher acquires the lock and stores a *ticket* in the job. The worker
  adopts the ticket, renews the lock while the job runs, and releases it at the end.
* **When it runs.** Give the adapter a `key`, such as `"invoice:{invoice}"`. The function then acquires
  that lock whenever it runs: as a job, as a callback, or in a direct call.

In both places, the lock can be a run-once lock from `client.once(name, retention)`. Completed work is
then neither published nor run again within `retention`. With a mutex, a job with a key runs again if
the queue redelivers it, and a job whose ticket expires in the queue can be published a second time.

All queues behave in the same way:

| Situation | Behaviour |
|---|---|
| The lock is held or the run-once job is done | Publishing returns `None`. |
| A plain mutex has the name of a run-once job | Publishing waits for that mutex. |
| Another publisher is still sending the job | Publishing waits for the outcome of that send. |
| A bulk call (`..._many`) publishes the job | Every row is tried. A failed row raises `PublishError`. |
| Publishing fails | The lock is released immediately. |
| The job has no ticket | The `unlocked` option decides: `"lock"`, `"fail"` or `"run"`. |
| The job runs | `Guard.current()` returns its guard. |
| The job succeeds | The lock is released and the ticket is consumed, before any callbacks run. |
| The job returns a future, thread or process | It keeps the lock, unless `inspect_result=False`. |
| A job with a ticket will be retried | A new ticket keeps the lock, for `ticket_ttl` plus the delay. |
| A job with only a key will be retried | The key is released. Celery needs `release_key_on_retry`. |
| The job fails permanently | The lock is released. |
| A completed job is redelivered | It does not run. Its result is kept, and its callbacks are sent. |
| A skipped job's next step takes its result | It gets the real result, or an error stops it. |
| A skipped RQ job has no stored result | It fails if it has dependents, unless annotated `-> None`. |
| A Celery task ends with `replace()` | It is done once the replacement is sent. |
| The broker loses a retry | The previous message runs the job after the retry's ticket has expired. |
| The broker rejects a requeue | The job waits for its lock in the worker. |
| The job raises `AlreadyDoneError` for the name of its run-once lock | It is done, without a result. |
| The job raises `AlreadyDoneError` for another ID | It fails. |
| A direct call raises `AlreadyDoneError` | The caller receives the error. |
| The lock is held at the start | `when_held` decides: `"retry"`, `"skip"`, `"wait"` or `"fail"`. |
| The job is requeued for its key | It returns when its turn is due, unless `busy_delay` is set. |
| The job is requeued for another reason | The delay grows to 5 s, unless `busy_delay` is set. |
| The ticket and the key name different locks | The job holds both, and `fence()` checks both. |
| The job has a `limit` | It needs a permit of the semaphore `key`, in addition to any ticket. |
| The job has a `rate` | Each attempt counts one start, after its locks. A duplicate counts none. |
| The job is over its rate | It is always requeued. It keeps its ticket's lock, but not its key. |
| A function with a `rate` is called directly | It waits for a start, for up to the client's `wait`. |
| A function with a `key` is called directly | It acquires or re-enters the lock. `"retry"` waits. |
| A direct call has no `key` | It runs without a lock. |
| A direct call has `lock_direct_calls=False` | It runs without a lock or rate. |
| The ticket has expired | The `expired` option decides: `"relock"`, `"fail"` or `"skip"`. |
| A ticket has expired in the queue | The next one lasts twice as long. See `ticket_ttl_max`. |
| A run-once job relocks, and a copy is queued | It takes the copy's lock, unless the copy is a retry. |
| That copy is delivered | It is skipped if the work is done, and runs if the first job failed. |
| There is no quorum, or credentials are rejected | The job is requeued, unless `when_held="fail"`. |
| The client is closed | The job is requeued for another worker. |
| The ticket is from a newer version | The job is requeued for an upgraded worker. |
| The job runs for a long time | It keeps the lock, unless the client has a `hold_max`. |
| The lock is lost during the job | `check()` raises `LeaseLostError`, and so does the job on return. |
| The worker dies | The lock expires after its TTL. Even with `"skip"`, a redelivery waits for that. |

**A job that never runs** keeps its lock until its ticket expires, unless the lock is released earlier:

* *Celery*: a worker releases the lock when it discards a revoked or expired task. A revoked task with a
  `countdown` or `eta` is only discarded when it is due, so call `task.give_back(task_id)` after
  `revoke`. Also call `give_back` for a task that was removed from its queue. `purge_locked(app)`
  empties queues and releases their locks.
* *RQ, arq*: enqueueing the same work again takes over the lock of a job that was cancelled, aborted,
  deleted or removed from its queue. To only release the lock, call `give_back(queue, client, job_id)`.
* *Dramatiq*: the lock is released when a message is too old or another middleware skips it.
  `flush_locked(client, broker, queue)` empties a queue and releases its locks.
  `give_back(client, message)` releases the lock of one message.

If a job has an expiry (`expires`, `ttl`, `_expires` or `max_age`), its ticket expires at the same time.

**How long completed jobs are remembered.** A queue redelivers a job if the worker died before it
acknowledged the job. Celery, for example, does so after the broker's `visibility_timeout`. The nodes
remember that a job is done for the queue's redelivery time, plus the ticket's TTL, plus the client's
`ticket_retention` (default: one hour). Increase `ticket_retention` if a queue can be without workers
for longer, such as over a weekend.
"""
