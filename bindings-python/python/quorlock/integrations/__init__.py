"""Locks for queued jobs: ``celery``, ``rq``, ``arq`` and ``dramatiq``.

Each module requires its queue library. A job gets its lock in one of two ways:

* **When it is published.** The publisher acquires the lock and stores a *ticket* in the job. The worker
  adopts the ticket, renews the lock while the job runs, and releases it at the end.
* **When it runs.** Give the adapter a ``key``, such as ``"invoice:{invoice}"``. The function then
  acquires that lock on every path: as a job, as a callback, and in a direct call. A redelivery runs the
  job again, because only a ticket records that a job is done.

A ticket is valid for ``ticket_ttl`` plus the job's delay. After that, the lock is free although the job
is still queued, so the same work can be published again and both jobs run in turn. Set ``ticket_ttl``
higher than the longest time in the queue, and let the job check whether its work is already done.

All queues behave in the same way:

==================================  =============================================================
The lock is held when publishing    publishing returns ``None``
Publishing fails                    the lock is released immediately
The job has no ticket               ``unlocked``: ``"lock"`` acquires ``key`` when the job runs,
                                    ``"fail"`` fails the job, ``"run"`` runs it without a lock
The job runs                        ``Guard.current()`` returns its guard
The job succeeds                    the lock is released and the ticket is consumed, before the
                                    queue's callbacks run
The job returns unfinished work     a future, thread or process keeps the lock until it finishes,
                                    unless ``inspect_result=False``
The job will be retried             a new ticket keeps the lock; if that ticket cannot be created
                                    or expires, the next attempt acquires the lock again
The job fails permanently           the lock is released
A completed job is redelivered      the job does nothing, and its result is kept
The lock is held when the job       ``when_held``: ``"retry"`` requeues the job, ``"skip"`` drops
starts                              it, ``"wait"`` waits in the worker, ``"fail"`` fails it
The job is requeued                 the delay has jitter and grows to 5 s, unless ``busy_delay``
                                    sets a fixed delay
The function is called directly     with a ``key``, it acquires or re-enters the lock, and
                                    ``"retry"`` acts as ``"wait"``; otherwise it runs without a lock
The ticket has expired              ``expired``: ``"relock"`` acquires the lock again, ``"fail"``
                                    raises `NotHeldError`, ``"skip"`` drops the job
There is no quorum, or the nodes    the job is requeued, unless ``when_held="fail"``
reject the credentials
The ticket is from a newer version  the job is requeued for an upgraded worker
The job runs for a long time        it keeps the lock until its time limit, or without a limit for
                                    the client's ``hold_max`` (default: one hour)
The lock is lost during the job     ``Guard.current().check()`` raises `LeaseLostError`, and so does
                                    the job when it returns
The worker dies                     the lock expires after its TTL; with ``"skip"``, a redelivered
                                    job waits for that instead of being dropped
==================================  =============================================================

**Jobs that never run** keep their lock until their ticket runs out, unless somebody gives it back:

* *Celery*: a worker that leaves a task out, because it was revoked or has expired, gives its lock back.
  ``purge_locked(app)`` empties queues with their locks, ``charge.give_back(task_id)`` is for what is
  gone. A revoked task with a ``countdown`` or ``eta`` is left out only when it is due: call
  ``give_back`` after ``revoke``.
* *RQ, arq*: who enqueues the same work again finds that the job was cancelled, aborted, deleted or
  emptied with its queue, and takes its lock. For everybody else there is ``give_back(queue, client,
  job_id)``.
* *Dramatiq*: a message that is too old or that another middleware skips gives its lock back.
  ``flush_locked(client, broker, queue)`` empties a queue with its locks, ``give_back(client, message)``
  is for a message that was kept.

A job that expires in its queue (``expires``, ``ttl``, ``_expires``, ``max_age``) has a ticket that runs
out then.

**How long done work is remembered.** A queue brings a job again whose worker died before it said that
it was done: Celery after the broker's ``visibility_timeout``, the others after their own times. The
nodes remember a used ticket for that time, for as long as the job may wait in its queue, and for the
client's ``ticket_retention`` (an hour by default) beyond that. Raise the latter where queues stand
still for longer, as over a weekend without workers.
"""
