"""The previous release's tests that fail with the current packages, as `FILE::NAME`, with reasons.

A change in message wording or in a private API is a reason. A change in documented behaviour is not.
An entry whose test passes is an error. Empty both lists after a release.
"""

PYTHON: dict[str, str] = {}

NODE: dict[str, str] = {
    "bullmq.test.ts::a job that cannot take its lock along fails for good, instead of looking done": (
        "The ticket now stays usable if the broker rejects the update, so BullMQ retries the job."
    ),
    "bullmq-deliveries.test.ts::a published lock that key() never named is kept, with a warning": (
        "The job still holds its published lock. It now holds the key's lock too, without a warning. "
        "Two jobs whose keys name each other's published locks therefore wait until a ticket expires."
    ),
}
