"""Tests that the documentation checks report each kind of problem. `make docs` runs these tests."""

import tempfile
import unittest
from pathlib import Path

import checks

GITHUB = f"{checks.REPOSITORY}/blob/main"


class ChecksTest(unittest.TestCase):
    """Each test writes a few files and compares the reported problems."""

    def write(self, files: dict[str, str]) -> Path:
        """Returns a temporary directory with these files."""
        root = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        for name, text in files.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        return root

    def expect(self, problems: list[str], *parts: str) -> None:
        """Asserts that each problem contains the corresponding part."""
        assert len(problems) == len(parts), problems
        for problem, part in zip(problems, parts, strict=True):
            assert part in problem, problems

    def test_repository_links(self) -> None:
        """Valid links and links in code blocks pass. Missing files and headings are reported."""
        files = {
            "docs/a.md": "# The `ttl` option\n\n## Limits\n\n## Limits\n\n"
            "```sh\n# comment\n[x](code.md)\n```\n",
            "good.md": f"[a](docs/a.md#the-ttl-option) [b]({GITHUB}/docs/a.md#limits-1) [c](docs)",
            "bad.md": f"[a]({GITHUB}/gone.md) [b](missing.md) [c](docs/a.md#comment) [d](#nowhere)",
            "lib.rs": f"// See {GITHUB}/docs/moved.md.",
        }
        problems = list(checks.repository_links(self.write(files), list(files)))
        self.expect(problems, "gone.md", "missing.md", "#comment", "#nowhere", "docs/moved.md names")

    def test_site_links(self) -> None:
        """Resources on other hosts, broken links and raw Markdown are reported."""
        files = {
            "a/index.html": '<h1 id="top">A</h1><a href="https://example.com/">a</a>'
            "<code>/// comment</code>",
            "index.html": '<img src="https://example.com/badge.svg">'
            '<a href="a/#top">a</a><a href="a/#end">b</a>'
            '<a href="b/">c</a><p>/// tab | Python</p>',
        }
        problems = list(checks.site_links(self.write(files)))
        self.expect(problems, "badge.svg", "a/#end", "b/ names", "/// tab")

    def test_navigation(self) -> None:
        """An unlisted page and an entry without a page are reported."""
        settings = '[project]\nnav = ["a.md", { Guides = [{ B = "b.md" }] }]'
        root = self.write({"zensical.toml": settings, "docs/a.md": "", "docs/c.md": ""})
        self.expect(list(checks.navigation(root)), "docs/c.md", "b.md")


if __name__ == "__main__":
    unittest.main()
