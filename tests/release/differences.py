"""The previous release's tests that fail with the current packages, as `FILE::NAME`, with reasons.

A change in message wording or in a private API is a reason. So is an addition to a list that a test
compares in full, and the removal of behaviour that broke correct programs.
Any other change in documented behaviour is not.
An entry whose test passes is an error. Empty both lists after a release.
"""

_PASSWORD = "The error for the unknown option `password` has a new message, which names the URL."
_METRIC = "The test lists all metrics, and `quorlock_jobs_paused_total` is new."
_EVERY_METRIC = "every metric of the engine is recorded under the engine's name"

PYTHON: dict[str, str] = {
    "test_inputs.py::test_an_option_that_nobody_has": _PASSWORD,
    "test_api.py::test_the_api_is_as_written_down": "The fields `job_pause` and `jobs_paused` are new.",
    "test_metrics.py::test_the_names_match_the_engine_and_the_page": _METRIC,
}

NODE: dict[str, str] = {
    "input.test.ts::a misspelt option is not ignored": _PASSWORD,
    "bullmq-cost.test.ts::addLocked waits for two round trips, for a new job and for a duplicate": (
        "The test matches private commands. Its current version requires the same two round trips."
    ),
    "bullmq-comparison.test.ts::a locked job differs from a plain job in exactly the listed ways": (
        "The test lists Quorlock's keys in the broker, and the private key `quorlock_job` is new."
    ),
    f"metrics.test.ts::Prometheus: {_EVERY_METRIC}": _METRIC,
    f"metrics.test.ts::OpenTelemetry: {_EVERY_METRIC}": _METRIC,
}
