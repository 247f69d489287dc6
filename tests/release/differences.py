"""The previous release's tests that fail with the current packages, as `FILE::NAME`, with reasons.

A change in message wording or in a private API is a reason, and so is the removal of behaviour that
broke correct programs. Any other change in documented behaviour is not.
An entry whose test passes is an error. Empty both lists after a release.
"""

_PASSWORD = "The error for the unknown option `password` has a new message, which names the URL."

PYTHON: dict[str, str] = {"test_inputs.py::test_an_option_that_nobody_has": _PASSWORD}

NODE: dict[str, str] = {
    "input.test.ts::a misspelt option is not ignored": _PASSWORD,
    "bullmq-cost.test.ts::addLocked waits for two round trips, for a new job and for a duplicate": (
        "The test matches private commands. Its current version requires the same two round trips."
    ),
}
