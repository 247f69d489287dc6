"""The previous release's tests that fail with the current packages, as `FILE::NAME`, with reasons.

A reason is one of the constants below, or a name that an upgrade step in the changelog starts with.
A name without parameters covers all its parameters. An entry that covers no failure is an error.
Do not list a test whose error matches `REMOVED_NAME`. Empty both lists after a release.
"""

WORDING = "The test compares the wording of a message."
PRIVATE = "The test uses a private API."
SNAPSHOT = "The test compares a whole list, which has changed."

#: The errors for an unknown name. Such a failure is accepted if an upgrade step has that name.
REMOVED_NAME = (
    r"(?:unexpected keyword argument|has no attribute) '(\w+)'"
    r"|\.(\w+) is not a function"
    r"|(\w+): unknown option"
)

PYTHON: dict[str, str] = {
    "test_api.py::test_the_api_is_as_written_down": SNAPSHOT,
    "test_async_client.py::test_one_client_serves_loops_of_several_threads": "timeout",
    "test_exit.py::test_ends[asyncio with locks held and waited for]": "timeout",
    "test_exit.py::test_ends[daemon threads that wait]": "timeout",
    "test_fork.py::test_a_child_works_whatever_the_parent_does": "timeout",
    "test_fork.py::test_an_embedded_node_warns_in_each_process_of_a_pool": "timeout",
    "test_inputs.py::test_options_of_acquire": "field",
    "test_inputs.py::test_options_of_clients": "field",
    "test_inputs.py::test_silence_of_the_host": "field",
    "test_jobs.py::test_a_job_is_put_back_while_too_few_nodes_answer": PRIVATE,
    "test_jobs.py::test_a_job_that_comes_again_is_left_out_only_for": PRIVATE,
    "test_jobs.py::test_a_job_that_waits_in_its_worker_finds_the_work_done": PRIVATE,
    "test_jobs.py::test_a_job_whose_lock_others_have": PRIVATE,
    "test_nouns.py::test_never_more_threads_than_permits": "timeout",
    "test_schedule.py::test_template_that_cannot_be_filled_is_literal": "scheduled",
    "test_signals.py::test_an_exception_from_another_thread_ends_a_wait": "timeout",
    "test_signals.py::test_ctrl_c_ends_a_wait_and_cleans_up": "timeout",
    "test_tracing.py::test_a_job_with_a_ticket_and_a_permit_has_spans_for_both": PRIVATE,
    "test_vectors.py::test_arguments_are_named_as_they_are_typed": "field",
}

NODE: dict[str, str] = {
    "bullmq-limits.test.ts::jobs are woken with a client from an older copy of the package": "quorlock",
    "bullmq-protocol.test.ts::addLocked calls tryAcquire of a mutex whose methods are all "
    "stubs": PRIVATE,
    "input.test.ts::numbers of acquire, tryAcquire, using and adopt": "holdMsMax",
    "input.test.ts::numbers of the client": "holdMsMax",
    "input.test.ts::texts of the client": "owner",
    "input.test.ts::there are enough cases": "holdMsMax",
    "input.test.ts::yes and no": "cohort",
    "likely-mistakes.test.ts::a call that ignores a function warns once, and still succeeds": "won",
    "metrics.test.ts::OpenTelemetry: a client of an older package copy counts no firings": "quorlock",
    "metrics.test.ts::Prometheus: a client of an older package copy counts no firings": "quorlock",
    "nouns.test.ts::a semaphore has so many permits": "permits",
    "vectors.test.ts::arguments.json: errors name an argument as it is typed": "field",
    "vectors.test.ts::inputs.json: bad input is refused at once, with the same code and field as "
    "everywhere": "field",
    "vectors.test.ts::options.json: bounds are accepted, one beyond is refused by its name": "field",
}
