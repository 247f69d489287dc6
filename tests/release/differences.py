"""The previous release's tests that fail with the current packages, as `FILE::NAME`, with reasons.

A change in message wording or in a private API is a reason. A change in documented behaviour is not.
An entry whose test passes is an error. Empty both lists after a release.
"""

_MOVED = "The test imports or patches private code of the queue adapters, which has moved."
_NO_DETACH = "The test patches `detach`, which a retry no longer calls."
_BOTH_LOCKS = (
    "A job whose ticket and key name different locks now holds both, instead of being rejected or "
    "releasing its ticket. Two jobs whose keys name each other's tickets wait until a ticket expires."
)
_ONE_URL = "The test expects an error for one URL as a plain string, which is now accepted."
_REPEATED_NAME = "The test expects an error for a repeated name in `multi`, which now counts once."
#: Inputs that the previous tests expect to be rejected, and that would now connect to a server which
#: the tests did not start. Each entry is a file, a string in it, and the string's replacement.
REPLACED_INPUTS = (
    (
        "bindings-python/tests/test_inputs.py",
        '("redis://127.0.0.1", "nodes")',
        '("memory://", "nodes")',
    ),
    ("bindings-node/test/input.test.ts", "5, 'redis://a', {}", "5, 'memory://', {}"),
)
#: The private Python modules that the previous tests import from `quorlock`, by their current package.
#: Empty this table after a release.
MOVED_MODULES: dict[str, tuple[str, ...]] = {
    "_arguments": ("_mistakes",),
    "_environment": ("_interpreter",),
    "_holding": ("_holders", "_scopes", "_with_blocks"),
    "_operations": ("_simulated_loss",),
    "_results": ("_deferred_results", "_generators"),
    "_runtime": ("_events", "_loop", "_process", "_stopping"),
    "_schedules": ("_firings",),
    "_telemetry": ("_metrics",),
}
_QUEUES = ("celery", "rq", "arq", "dramatiq")

PYTHON: dict[str, str] = {
    "test_api.py::test_the_api_is_as_written_down": "The exact snapshot lacks the API additions.",
    **{
        "test_argument_names.py::test_error_names_the_adapters_argument"
        f"[a-600000-ticket_ttl (600000 s) must be at most 86400 s-with_{queue}]": (
            "The message now starts with the operation and the lock's name."
        )
        for queue in _QUEUES
    },
    **dict.fromkeys(
        (
            "test_calls.py::(process)",
            "test_calls.py::tests.integrations.test_calls",
            "test_jobs.py::(process)",
            "test_jobs.py::tests.integrations.test_jobs",
            "test_permits.py::(process)",
            "test_permits.py::tests.integrations.test_permits",
            "test_tracing.py::(process)",
            "test_tracing.py::tests.test_tracing",
            "test_celery_calls.py::test_a_batch_waits_for_longer_than_the_clients_wait",
            "test_turns.py::test_a_quorum_queue_gets_delays_in_whole_seconds",
            *(
                f"{test}[{queue}]"
                for queue in _QUEUES
                for test in (
                    "test_limits.py::test_a_backlog_stays_within_its_limit_and_delays_no_other_key",
                    "test_turns.py::test_a_job_keeps_its_turn_until_it_has_its_lock",
                )
            ),
            *(
                "test_turns.py::test_a_job_that_cannot_be_requeued_sleeps_briefly_and_keeps_its_turn"
                f"[{queue}]"
                for queue in ("celery", "celery batch", "arq", "dramatiq")
            ),
        ),
        _MOVED,
    ),
    "test_schedule.py::test_shutdown_is_taken_over_unless_takeover_is_off[SystemExit-True]": (
        "The test imitates a shutdown by raising SystemExit in the job. That is now its own exit, "
        "because a finished command was repeated at every start. A signal handler's exit is taken over."
    ),
    **dict.fromkeys(
        (f"test_schedule.py::test_run_that_lost_its_lock_is_not_recorded[{x}]" for x in (False, True)),
        "The test loses its lock through `hold_max`. Such a run is now recorded as failed, because "
        "every replica repeated it.",
    ),
    **dict.fromkeys(
        (
            "test_compat_settings.py::(process)",
            "test_compat_settings.py::tests.test_compat_settings",
            "test_compat_tls.py::(process)",
            "test_compat_tls.py::tests.test_compat_tls",
        ),
        "The test imports the private translation of redis-py's settings, which has moved.",
    ),
    "test_inputs.py::test_nodes['memory://'-'nodes']": _ONE_URL,
    "test_nouns.py::test_several_resources_are_one_lock": _REPEATED_NAME,
    "test_schedule_runs.py::test_async_client": (
        'With `overlap="skip"`, `resume` no longer replays a firing that a newer run has overtaken.'
    ),
    "test_metrics.py::test_a_server_that_will_fork_gets_no_threads": (
        "The test's stand-in for the uwsgi module lacks `worker_id`, which the real module has."
    ),
    "test_arq.py::test_a_next_try_comes_whatever_becomes_of_the_lock": _NO_DETACH,
    "test_celery.py::test_a_next_try_comes_whatever_becomes_of_the_lock[do not answer]": _NO_DETACH,
    "test_celery.py::test_the_lock_is_kept_until_the_next_try_is_due": _NO_DETACH,
    **dict.fromkeys(
        (
            "test_arq.py::test_a_job_does_not_run_under_another_key_than_its_own",
            "test_celery.py::test_a_task_is_not_sent_under_another_key_than_its_own[report]",
            "test_celery.py::test_a_task_is_not_sent_under_another_key_than_its_own[report:friday]",
            "test_celery_calls.py::test_a_task_without_a_key_can_be_tested",
            "test_celery_calls.py::test_a_ticket_for_another_lock_is_replaced[mutex]",
            "test_celery_calls.py::test_a_ticket_for_another_lock_is_replaced[semaphore]",
            "test_direct_calls.py::test_option_still_locks_a_dramatiq_message_with_another_ticket",
            "test_dramatiq.py::test_a_message_is_not_sent_under_another_key_than_its_own",
            "test_rq.py::test_a_job_does_not_run_under_another_key_than_its_own",
        ),
        _BOTH_LOCKS,
    ),
}

NODE: dict[str, str] = {
    "vectors.test.ts::statuses.json: the types list every word": (
        "The test compares the list of health warnings exactly, and this release adds warnings."
    ),
    "input.test.ts::objects and functions": _ONE_URL,
    "nouns.test.ts::several resources are one lock": _REPEATED_NAME,
    "vectors.test.ts::inputs.json: bad input is refused at once, with the same code and field as "
    "everywhere": _REPEATED_NAME,
    **dict.fromkeys(
        (
            "redlock-differences.test.ts::documented difference: exit",
            "redlock-engines.test.ts::quit ends only its own locks and calls, and the last quit "
            "closes the connections",
            "redlock-engines.test.ts::an object keeps working after its idle engine was closed "
            "through another object",
        ),
        "A lock from `acquire()` now outlives its process and its client, as in redlock. Releasing it "
        "let every machine run a job that the lock was meant to suppress.",
    ),
    **dict.fromkeys(
        (
            "fence.test.ts::the database rejects a holder that is paused inside the call",
            "fence.test.ts::only a committed job is done: ca4f34b8ffde070dcf16c1e45dd806eb",
            "fence.test.ts::only a committed job is done: 9d6520232b18eb389ea68aeb4153de46",
        ),
        "The test fences on SQLite in autocommit, which protects nothing and is now an error.",
    ),
    "redlock-differences.test.ts::documented difference: using": (
        "`using()` now rejects if its release finds the key gone, as redlock does. It hid that loss."
    ),
    "bullmq.test.ts::a job that cannot take its lock along fails for good, instead of looking done": (
        "The ticket now stays usable if the broker rejects the update, so BullMQ retries the job."
    ),
    "bullmq-deliveries.test.ts::a published lock that key() never named is kept, with a warning": (
        "The job still holds its published lock. It now holds the key's lock too, without a warning. "
        "Two jobs whose keys name each other's published locks therefore wait until a ticket expires."
    ),
}
