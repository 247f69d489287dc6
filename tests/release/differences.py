"""The previous release's tests that fail with the current packages, as `FILE::NAME`, with reasons.

A change in message wording or in a private API is a reason. A change in documented behaviour is not.
An entry whose test passes is an error. Empty both lists after a release.
"""

_NEW_WARNINGS = "The test expects an exact list of warning kinds, and kinds were added."
_STREAM_ORIGIN = (
    "Documented behaviour changed, as a safety fix: a pipe between existing streams ran without its "
    "lock. It no longer matters who created a stream. See 'Before you upgrade' in CHANGELOG.md."
)
_DIRECT_CALL = (
    "Documented behaviour changed, to restore programs written for 1.0.0: a direct call runs instead "
    "of timing out if its own thread or task holds the key. See 'Before you upgrade' in CHANGELOG.md."
)
_OVERLAP = "It expects a shutdown to free the lock of a running method, which let two methods overlap."

PYTHON: dict[str, str] = {
    "test_turns.py::test_the_wait_in_the_worker_leaves_most_of_the_time_limit": (
        "It expects a private class to wait 2 s in the worker, which delayed the jobs of other keys."
    ),
    "test_api.py::test_the_api_is_as_written_down": "The exact snapshot lacks the API additions.",
    "test_metrics.py::test_the_names_match_the_engine_and_the_page": (
        "The test expects an exact list of metrics, and two node gauges were added."
    ),
    "test_vectors.py::test_inputs['waiters_max: 10001']": (
        "The test expects the earlier upper limit of `waiters_max`, which was raised."
    ),
    "test_calls.py::test_a_direct_call_does_not_reenter_a_block_that_runs_elsewhere": _DIRECT_CALL,
    **{
        f"test_calls.py::test_rq_locks_a_call_that_is_not_the_job[{way}]": _DIRECT_CALL
        for way in ("direct", "coroutine", "another job", "job class")
    },
    **{
        f"test_calls.py::test_dramatiq_locks_a_direct_call[{way}]": _DIRECT_CALL
        for way in ("call", "fn", "class", "perform")
    },
    **{
        f"test_celery_calls.py::test_a_body_in_this_process_holds_its_lock[{way}-{task}]": _DIRECT_CALL
        for way in ("call", "run", "signature", "map")
        for task in ("plain", "autoretry")
    },
}

NODE: dict[str, str] = {
    "bullmq-limits.test.ts::a job keeps its turn on another worker, but not for a retry": (
        "BullMQ jobs are promoted when their lock is free, so their logs contain no turns."
    ),
    "vectors.test.ts::statuses.json: the types list every word": _NEW_WARNINGS,
    **{
        f"return-values.test.ts::{name}": _STREAM_ORIGIN
        for name in (
            "an emitter that existed before the call neither keeps the lock nor is destroyed",
            "a new writable that has been ended keeps the lock until it has finished",
            "a new pipe into a shared stream keeps the lock, and a loss stops only its source",
        )
    },
    **{
        f"nestjs-shutdown.test.ts::{name}": _OVERLAP
        for name in (
            "a shutdown takes little more than its limit, whatever a request does",
            "a job that hangs keeps neither the application nor its lock",
        )
    },
}
