"""The previous release's tests that fail with the current packages, as `FILE::NAME`, with reasons.

A change in message wording or in a private API is a reason, and so is the removal of a check that broke
correct programs. Any other change in documented behaviour is not.
An entry whose test passes is an error. Empty both lists after a release.
"""

_NO_CHECK = "The fence no longer has this check, which also rejected correct programs."
_NO_BATCHES = "An uncaught `AlreadyDoneError` now always completes the job, and logs an error."
_NEW_METRIC = "The exact list lacks the new metrics of jobs and expired tickets."
_PRIVATE = "The test calls or replaces a private function of the queue adapters, which has changed."

PYTHON: dict[str, str] = {
    "test_api.py::test_both_clients_are_the_same[Client-AsyncClient]": (
        "Only the blocking form of the new `publish_many` has `threads`."
    ),
    "test_metrics.py::test_the_names_match_the_engine_and_the_page": _NEW_METRIC,
    "test_vectors.py::test_options_are_all_there": "The exact list lacks the new `ticket_ttl_max`.",
    **dict.fromkeys(
        (
            "test_rq.py::tests.integrations.test_rq",
            "test_rq.py::(process)",
            "test_tracing.py::test_a_job_with_a_ticket_and_a_permit_has_spans_for_both",
            *(
                "test_turns.py::test_a_job_that_cannot_be_requeued_sleeps_briefly_and_keeps_its_turn"
                f"[{queue}]"
                for queue in ("celery", "arq", "dramatiq")
            ),
        ),
        _PRIVATE,
    ),
    "test_api.py::test_the_api_is_as_written_down": "The exact snapshot lacks the API additions.",
    **dict.fromkeys(
        (
            *(
                f"test_fence.py::test_invalid_option_writes_nothing[options{number}-fence.done]"
                for number in range(5, 9)
            ),
            "test_fence.py::test_invalid_option_writes_nothing[options9-fence.unless_done]",
            "test_fence.py::test_autocommit_is_rejected_before_done_is_written",
            "test_fence.py::test_async_function_that_runs_no_statement_is_rejected",
            "test_fence.py::test_method_that_runs_no_statement_is_rejected",
        ),
        _NO_CHECK,
    ),
    "test_fence.py::test_scheduled_batch_that_stops_at_a_repeat_is_recorded_as_failed": _NO_BATCHES,
    **{
        f"test_already_done.py::test_job_succeeds_without_a_retry[in_{queue}-{lock}]": _NO_BATCHES
        for queue in ("celery", "rq", "arq", "dramatiq")
        for lock in ("key", "ticket", "key and ticket")
    },
}

NODE: dict[str, str] = {
    **{
        f"metrics.test.ts::{library}: every metric of the engine is recorded under the engine's name": (
            _NEW_METRIC
        )
        for library in ("Prometheus", "OpenTelemetry")
    },
    "fence.test.ts::an invalid option or guard writes nothing": _NO_CHECK,
    "fence.test.ts::autocommit is rejected before done is written": _NO_CHECK,
    "fence.test.ts::a retried batch fails permanently, and a duplicate completes with a warning": (
        _NO_BATCHES
    ),
}
