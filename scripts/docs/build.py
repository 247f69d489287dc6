"""Builds the documentation site into `target/docs/site`. Run it with `make docs`.

The pages are copied to `target/docs/source`, and that copy gets the tabs and the generated reference.
The pages in the repository therefore stay plain Markdown. The only argument is the site's address.
"""

import ast
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import c_reference
import markup
from checks import REPOSITORY

ROOT = Path(__file__).resolve().parents[2]
SOURCE = ROOT / "target/docs/source"
SITE = ROOT / "target/docs/site"
REFERENCE = SOURCE / "docs/reference"
PYTHON = ROOT / "bindings-python/python"
# A copy of the Python package in which the paths of pages are links.
LINKED_PYTHON = SOURCE / "python"

# The pages for the names in `quorlock.__all__`: file, title, and a pattern for the defining modules.
PYTHON_PAGES = [
    ("blocking", "Blocking API", r"client|guard|lock|semaphore|rate|rwlock|once|schedule|election"),
    ("asyncio", "asyncio API", r"async_\w+"),
    (
        "types",
        "Options, tickets and reports",
        r"options|ticket|credentials|reports|schedule_run|publish_result",
    ),
    ("errors", "Exceptions", r"errors"),
]
PYTHON_PACKAGES = [
    ("integrations", "Job queue integrations"),
    ("compat", "redis-py and valkey-py locks"),
]


def main() -> None:
    """Generates the reference and runs Zensical."""
    for directory in (SOURCE, SITE):
        shutil.rmtree(directory, ignore_errors=True)
    for path in ("docs", "scripts/docs/theme"):
        shutil.copytree(ROOT / path, SOURCE / path)
    settings = (ROOT / "zensical.toml").read_text()
    settings = re.sub(
        r"(?m)^site_url = .*", lambda _: f"site_url = {json.dumps(sys.argv[1])}", settings
    )
    (SOURCE / "zensical.toml").write_text(settings)

    add_python()
    add_typescript()
    append("c.md", c_reference.page((ROOT / "bindings-c/include/quorlock.h").read_text()))
    append("rust.md", "[Open the Rust API reference](rustdoc/quorlock/index.html){ .md-button }")
    append("command.md", command_help())
    for page in (SOURCE / "docs").rglob("*.md"):
        file = page.relative_to(SOURCE).as_posix()
        text = markup.with_repository_links(file, page.read_text(), REPOSITORY)
        page.write_text(separate_lists(markup.with_tabs(text)))
    shutil.copytree(
        ROOT / "target/doc", REFERENCE / "rustdoc", ignore=shutil.ignore_patterns(".lock", "*.md")
    )

    zensical = [sys.executable, "-m", "zensical", "build", "--strict"]
    # mkdocstrings finds the package through PYTHONPATH, and ruff through PATH.
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = {**os.environ, "PYTHONPATH": str(LINKED_PYTHON), "PATH": path}
    if subprocess.run(zensical, cwd=SOURCE, env=environment, check=False).returncode:
        sys.exit("The site was not built. Fix the problems above in docs/ or zensical.toml.")
    (SOURCE / "site").rename(SITE)
    rank_guides_first(SITE / "search.json")


def rank_guides_first(path: Path) -> None:
    """Edits the search index, because Zensical has no setting for the rank of a page.

    A match in a title ranks above a match in the text, and the order of the index breaks ties.
    """
    index = json.loads(path.read_text())
    index["items"].sort(key=lambda item: not item["location"].startswith(("tasks/", "guides/")))
    for item in index["items"]:
        if item["location"].startswith("internals/") and item["level"] > 1:
            item.update(title="Internals", text=f"<p>{item['title']}</p> {item['text']}")
    path.write_text(json.dumps(index, separators=(",", ":")))


def append(page: str, text: str) -> None:
    """Adds generated text to the end of a reference page."""
    with (REFERENCE / page).open("a") as file:
        file.write(f"\n{text}\n")


def link_pages(text: str) -> str:
    """Replaces paths such as `docs/guides/celery.md` with links from `reference/LANGUAGE/`."""

    def link(match: re.Match[str]) -> str:
        title = (ROOT / "docs" / match[2]).read_text().partition("\n")[0].removeprefix("# ")
        return f"[{title}](../../{match[2]})"

    return re.sub(r"(?<![\w/`])(`?)docs/([\w/-]+\.md)\1", link, text)


def add_python() -> None:
    """Writes the pages that mkdocstrings fills in, so that every exported name is on one of them."""
    shutil.copytree(PYTHON, LINKED_PYTHON, ignore=shutil.ignore_patterns("__pycache__", "*.so"))
    for source in LINKED_PYTHON.rglob("*.py"):
        source.write_text(link_pages(source.read_text()))

    imports = ast.parse((PYTHON / "quorlock/__init__.py").read_text()).body
    exported = [
        (str(node.module).removeprefix("quorlock."), alias.name)
        for node in imports
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
        if not alias.name.startswith("_")
    ]
    (REFERENCE / "python").mkdir()
    links = ["## Contents\n"]

    def write(file: str, title: str, directives: list[str]) -> None:
        (REFERENCE / f"python/{file}.md").write_text("\n\n".join([f"# {title}", *directives]) + "\n")
        links.append(f"- [{title}](python/{file}.md)")

    for file, title, modules in PYTHON_PAGES:
        write(
            file,
            title,
            [f"::: quorlock.{name}" for module, name in exported if re.fullmatch(modules, module)],
        )
    for package, title in PYTHON_PACKAGES:
        directives = [
            f"::: quorlock.{package}\n    options:\n"
            "      show_root_heading: false\n      show_root_toc_entry: false"
        ]
        directives += [
            f"::: quorlock.{package}.{file.stem}\n    options: {{show_root_full_path: true}}"
            for file in sorted((PYTHON / "quorlock" / package).glob("[!_.]*"))
            if file.suffix == ".py" or (file / "__init__.py").exists()
        ]
        write(package, title, directives)
    write(
        "telemetry",
        "Metrics and traces",
        [
            f"::: quorlock.{module}\n    options: {{show_root_full_path: true}}"
            for module in ("prometheus", "opentelemetry")
        ],
    )
    append("python.md", "\n".join(links))


def add_typescript() -> None:
    """Writes one page for each entry point of the npm package."""
    directory = REFERENCE / "typescript"
    subprocess.run(["node", ROOT / "scripts/docs/typedoc.mjs", directory], check=True)
    (directory / "modules.md").unlink()
    links = ["## Contents\n"]
    for page in sorted(directory.iterdir(), key=lambda path: path.stem):
        text = re.sub(
            r"(?m)^#+ (Inherited from|Overrides|Implementation of)\n\n(.+\n)+", "", page.read_text()
        )
        text = re.sub(r"(?m)^#+ (Constructors|Get Signature|Call Signature)\n", "", text)
        # Labels such as "Parameters" have no anchor. As headings, they would become search results.
        text = re.sub(r"(?m)^#{4,} ([A-Za-z ]+)$", r"**\1**", text)
        page.write_text(re.sub(r"(?m)^##### ", "#### ", link_pages(text)))
        links.append(f"- [`{page.stem.replace('.', '/')}`](typescript/{page.name})")
    append("typescript.md", "\n".join(links))


def command_help() -> str:
    """Returns a section with the help of the command, and one for each subcommand."""

    def section(*subcommand: str) -> str:
        # An empty environment keeps QUORLOCK_ variables and the terminal's width out of the help.
        text = subprocess.check_output(
            [ROOT / "target/debug/quorlock", *subcommand, "--help"], text=True, env={}
        )
        return f"## `{' '.join(['quorlock', *subcommand])}`\n\n```text\n{text.rstrip()}\n```"

    overview = section()
    commands = overview.partition("\nCommands:\n")[2].partition("\n\n")[0]
    names = [name for name in re.findall(r"(?m)^  ([\w-]+)", commands) if name != "help"]
    return "\n\n".join([overview, *map(section, names)])


def separate_lists(markdown: str) -> str:
    """Adds an empty line between a paragraph and a list, which Zensical needs and GitHub does not."""
    lines: list[str] = []
    is_code = False
    is_list = False
    for line in markdown.split("\n"):
        if line.lstrip().startswith("```"):
            is_code = not is_code
        elif not line.strip():
            is_list = False
        elif not is_code and not is_list and re.match(r" *([-*]|\d+\.) ", line):
            is_list = True
            if lines and lines[-1].strip():
                lines.append("")
        lines.append(line)
    return "\n".join(lines)


if __name__ == "__main__":
    main()
