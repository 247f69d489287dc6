"""The previous release's tests that fail with the current packages, as `FILE::NAME`, with reasons.

A change in message wording or in a private API is a reason. So is an addition to a list that a test
compares in full, and the removal of behaviour that broke correct programs.
Any other change in documented behaviour is not.
An entry whose test passes is an error. Empty both lists after a release.
"""

_ARGUMENT = "test_argument_names.py::test_error_names_the_adapters_argument"
_MESSAGES = (
    'a-600000-try_acquire "a": ticket_ttl (600000 s) must be at most 86400 s',
    '-600-try_acquire "": key: must not be empty',
)

PYTHON: dict[str, str] = {
    "test_api.py::test_the_api_is_as_written_down": "Two fields are new, and adopt() accepts a string.",
    "test_self_requeue.py::test_job_is_recorded_if_its_message_has_only_a_mutex_key[celery]": (
        "Recording a postponed task as done broke programs of 1.4.0."
    ),
    **{
        f"{_ARGUMENT}[{message}-with_{queue}]": "The message starts with `publish`."
        for message in _MESSAGES
        for queue in ("celery", "rq", "arq", "dramatiq")
    },
}

NODE: dict[str, str] = {}
