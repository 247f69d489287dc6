"""The previous release's tests that fail with the current packages, as `FILE::NAME`, with reasons.

A change in message wording or in a private API is a reason, and so is the removal of behaviour that
broke correct programs. Any other change in documented behaviour is not.
An entry whose test passes is an error. Empty both lists after a release.
"""

PYTHON: dict[str, str] = {
    "test_api.py::test_the_api_is_as_written_down": "The exact snapshot lacks the new `sleep`.",
    **{
        f"test_logging.py::test_a_server_that_goes_and_comes_is_told_without_a_call[{is_async}]": (
            "The exact list of events after a restart lacks the new warning `server_restarted`."
        )
        for is_async in (False, True)
    },
}

NODE: dict[str, str] = {}
