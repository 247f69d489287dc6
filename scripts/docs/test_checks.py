"""Tests that the documentation checks report each kind of problem. `make docs` runs these tests."""

import tempfile
import unittest
from pathlib import Path

import checks
import markup

GITHUB = f"{checks.REPOSITORY}/blob/main"
TAB = "<details open>\n<summary><b>Node.js</b></summary>\n\n```js\n'</details>'\n```\n\n</details>"
SITE_ONLY = [
    "/// tab | Python",
    "///",
    "    //// note",
    '=== "Python"',
    "!!! warning",
    "> ???+ note",
    "::: quorlock.Client",
    "[the client][quorlock.Client]",
    "[`quorlock.Client`][]",
    '--8<-- "example.py"',
    "[TOC]",
    "*[TTL]: Time to live",
    ":   A definition",
    "[Open](a.md){ .md-button }",
    "## Title {#anchor}",
    '![a](a.svg){: width="300" }',
    '<div class="grid" markdown>',
    ":lucide-lock:",
    "==marked==",
    "++ctrl+c++",
    "^^inserted^^",
    "{--deleted--}",
    "{{ version }}",
    "`#!python print()`",
    '```python title="a.py"\n```',
    "```python\nprint()  # (1)!\n```",
    '```python\n--8<-- "example.py"\n```',
]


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

    def test_absolute_links(self) -> None:
        """Only a README that is read outside the repository may link to files on GitHub."""
        link = f"[a]({GITHUB}/LICENSE)"
        files = {
            "docs/a.md": link,
            "docs/b.md": f"[b]: {checks.REPOSITORY}/tree/main/examples",
            "docs/good.md": f"[a](../LICENSE) [b]({checks.REPOSITORY}/issues)\n\n```text\n{link}\n```",
            "examples/README.md": link,
            "examples/charge-once/celery/README.md": link,
            "bindings-python/README.md": link,
        }
        problems = list(checks.absolute_links(self.write(files), list(files)))
        self.expect(problems, "docs/a.md", "docs/b.md", "examples/README.md")

    def markup_problems(self, text: str) -> list[str]:
        """Returns the problems of a page with this text."""
        return list(checks.repository_markup(self.write({"docs/a.md": text}), ["docs/a.md"]))

    def test_site_only_markup(self) -> None:
        """Each kind of marker is reported with its line."""
        for marker in SITE_ONLY:
            with self.subTest(marker):
                self.expect(self.markup_problems(f"```sh\nls\n```\n\n{marker}\n"), "a.md:5: GitHub")
        self.expect(self.markup_problems("---\nhide: [toc]\n---\n"), "front matter")

    def test_portable_markup(self) -> None:
        """Tabs, markers in code, and text that resembles a marker pass."""
        text = f"C++17 or C++20, a == b, `{{ .a }}`\n\n```rust\n/// Comment\n```\n\n{TAB}\n\n{TAB}\n"
        self.expect(self.markup_problems(text))

    def test_malformed_tabs(self) -> None:
        """Missing blank lines, a missing end tag and a collapsed Node.js tab are reported."""
        for tab in (
            TAB.replace("</summary>\n", "</summary>"),
            TAB.removesuffix("</details>") + TAB,
            f"{TAB}\nText",
        ):
            with self.subTest(tab):
                self.expect(self.markup_problems(f"# A\n\n{tab}\n")[:1], "a.md:3: this <details>")
        self.expect(self.markup_problems(f"# A\n\n{TAB.replace(' open', '')}\n"), "<details open>")

    def test_tabs(self) -> None:
        """Each element becomes a tab, except in a code block."""
        tab = "/// tab | Node.js\n\n```js\n'</details>'\n```\n\n///"
        code = f"````text\n\n{TAB}\n\n````"
        assert markup.with_tabs(f"{code}\n\n{TAB}\n\n{TAB}\n") == f"{code}\n\n{tab}\n\n{tab}\n"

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

    def test_links_that_leave_the_manual(self) -> None:
        """Links between pages and links in code stay relative."""
        kept = "[a](../a.md) `[b](../../b)`\n\n```text\n[c](../../c)\n```\n\n"
        page = kept + "[`d`]({0}/d.md#top) ![e]({1}/e.svg)\n\n[f]: {0}/docs.rs\n"
        relative = page.format("../..", "../..")
        found = markup.with_repository_links("docs/reference/c.md", relative, "URL")
        assert found == page.format("URL/blob/main", "URL/raw/main")

    def test_links_to_site(self) -> None:
        """A README's links are checked against the site both before and after a release."""
        links = [checks.SITE_URL + path for path in ("", "a/#top", "a/#end", "b/")]
        links += [f"{GITHUB}/docs/{path}" for path in ("index.md", "a.md#top", "a.md#gone")]
        readme = " ".join(f"[a]({link})" for link in links)
        root = self.write({"README.md": readme, "index.html": "", "a/index.html": '<p id="top">'})
        self.expect(list(checks.links_to_site(root, ["README.md"], root)), "a/#end", "/b/", "#gone")

    def test_navigation(self) -> None:
        """An unlisted page and an entry without a page are reported."""
        settings = '[project]\nnav = ["a.md", { Guides = [{ B = "b.md" }] }]'
        root = self.write({"zensical.toml": settings, "docs/a.md": "", "docs/c.md": ""})
        self.expect(list(checks.navigation(root)), "docs/c.md", "b.md")


if __name__ == "__main__":
    unittest.main()
