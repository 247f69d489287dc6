"""Runs the pages' code blocks as a reader does: in any language, repeatedly, and on one server.

The test of each language normally empties its servers before each block or page. Here, all of
those tests share servers that are never emptied.
"""

import json
import os
import re
import subprocess
from collections import defaultdict

import pytest
from pages import ROOT, blocks, pages, start_runner

RUST_TESTS = {
    "bindings-c/tests/suite/main.rs": "readme::",
    "core/cli/tests/command/main.rs": "docs::",
}
# The part before the first colon of a run-once lock's name, in each language.
RUN_ONCE_PREFIX = re.compile(
    r"""(?:\bonce\(\s*f?|quorlock_once_\w+\(\s*client,\s*)["'`]([\w-]+):"""
    r"""|quorlock (?:run|publish) "?([\w-]+):.* --once """
)
# These pages describe old releases, or applications that start dedicated servers.
NOT_RUN_BY_READERS = ("tests/", "examples/payments/")


def test_each_page_has_separate_run_once_names():
    """A completed name stays done for days, so another page's example would skip its work."""
    users = defaultdict(set)
    for page in pages():
        if not page.startswith(NOT_RUN_BY_READERS):
            for language in ("python", "js", "ts", "c", "rust", "sh"):
                for block in blocks(page, language):
                    for found in RUN_ONCE_PREFIX.finditer(block.code):
                        users[found[1] or found[2]].add(page)
    assert "README.md" in users["payment"]
    assert {prefix: found for prefix, found in users.items() if len(found) > 1} == {}


def other_languages():
    """Yields the command and the directory of the tests for JavaScript, TypeScript, C and shell."""
    yield ["node", "--test", "build/test/documents.test.js"], ROOT / "bindings-node"
    messages = map(json.loads, (ROOT / "target/rust-tests.json").read_text().splitlines())
    programs = {
        os.path.relpath(os.path.realpath(message["target"]["src_path"]), ROOT): message["executable"]
        for message in messages
        if message.get("executable")
    }
    for source, selection in RUST_TESTS.items():
        yield [programs[source], selection, "--test-threads=1"], (ROOT / source).parents[2]


def run_everything(runner, directory, is_repeat):
    """Runs all blocks, and yields the output of each failure."""
    for index, block in enumerate(block for page in pages() for block in blocks(page)):
        for _ in range(0 if block.test else 1 + is_repeat):
            try:
                runner.run_with_existing_keys("\n" * block.line + block.code, directory / str(index))
            except AssertionError as error:
                yield f"{block}: {error}"

    env = os.environ | {"QUORLOCK_TEST_PAGE_PORTS": ",".join(runner.ports), "QUORLOCK_PAGES": ""}
    env |= {"QUORLOCK_TEST_PAGE_REPEAT": "1"} if is_repeat else {}
    for command, cwd in other_languages():
        done = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True)
        if done.returncode != 0 or not re.search(r"\bpass [1-9]|\b[1-9]\d* passed", done.stdout):
            yield done.stdout + done.stderr


@pytest.mark.long("runs every block three times")
@pytest.mark.timeout(1800)
def test_every_block_passes_repeatedly_on_a_server_that_all_blocks_have_used(tmp_path):
    with start_runner() as runner:
        failures = [*run_everything(runner, tmp_path, False), *run_everything(runner, tmp_path, True)]
    assert not failures, "\n\n".join(failures)
