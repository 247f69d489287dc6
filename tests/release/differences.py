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
_WAITERS_MAX = "The test expects the earlier upper limit of `waiters_max`, which was raised."
_NEW_ERROR = "The test expects an exact list of error codes, and one was added."
_NEW_METRICS = "The test expects an exact list of metrics, and metrics were added."
_OVERLAP = "It expects a shutdown to free the lock of a running method, which let two methods overlap."

PYTHON: dict[str, str] = {
    "test_turns.py::test_the_wait_in_the_worker_leaves_most_of_the_time_limit": (
        "It expects a private class to wait 2 s in the worker, which delayed the jobs of other keys."
    ),
    "test_api.py::test_the_api_is_as_written_down": "The exact snapshot lacks the API additions.",
    "test_metrics.py::test_the_names_match_the_engine_and_the_page": _NEW_METRICS,
    "test_errors.py::test_every_row_of_the_table_has_a_class": _NEW_ERROR,
    "test_vectors.py::test_inputs['waiters_max: 10001']": _WAITERS_MAX,
    "test_inputs.py::test_options_of_clients['waiters_max'-10001-'waiters_max']": _WAITERS_MAX,
    "test_docs.py::test_docstrings[quorlock.integrations.django_celery_beat]": (
        "The test imports every module, and this new adapter needs a package that it does not install."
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
    "vectors.test.ts::errors.json: every kind has its class, its code and whether to try again": (
        _NEW_ERROR
    ),
    **{
        f"vectors.test.ts::{name}": _WAITERS_MAX
        for name in (
            "options.json: bounds are accepted, one beyond is refused by its name",
            "inputs.json: bad input is refused at once, with the same code and field as everywhere",
        )
    },
    **{
        f"metrics.test.ts::{library}: every metric of the engine is recorded under the engine's name": (
            _NEW_METRICS
        )
        for library in ("Prometheus", "OpenTelemetry")
    },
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
