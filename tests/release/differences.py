"""The previous release's tests that fail with the current packages, as `FILE::NAME`, with reasons.

A change in message wording or in a private API is a reason. So is an addition to a list that a test
compares in full, and the removal of behaviour that broke correct programs.
Any other change in documented behaviour is not.
An entry whose test passes is an error. Empty both lists after a release.
"""

PYTHON: dict[str, str] = {}

NODE: dict[str, str] = {}
