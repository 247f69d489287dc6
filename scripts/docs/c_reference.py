"""Converts the declarations and comments of `quorlock.h` to Markdown."""

import re
import textwrap

# A comment in the first column, and the declaration after it, up to the next empty line.
ITEM = re.compile(r"^/\*\*\n(.*?)^ \*/\n(.*?)\n\n", re.MULTILINE | re.DOTALL)
MEMBER = re.compile(r"^    /\*\*\n(.*?)^     \*/\n(.*?[;,])$", re.MULTILINE | re.DOTALL)
MACROS = re.compile(
    r"^/\* ((?:(?!\*/).)*)\*/\n((?:#define (?:[^\n]*\\\n)*[^\n]*\n)+)", re.MULTILINE | re.DOTALL
)


def page(header: str) -> str:
    """Returns the sections of the C reference: conventions, functions, types and macros."""
    introduction, _, body = header.partition("*/\n")
    functions: dict[str, str] = {}
    types: dict[str, str] = {}
    for comment, declaration in ITEM.findall(body):
        name = declared_name(declaration)
        group = types if declaration.startswith("typedef") else functions
        group[name] = item(name, comment, declaration)
    macros = [
        f"{' '.join(uncomment(comment).split())}\n\n{code(definitions)}"
        for comment, definitions in MACROS.findall(body)
        # Omit the long initializers. The comment of each struct names its initializer.
        if "_INIT" not in definitions
    ]
    return "\n\n".join(
        [
            conventions(introduction),
            "## Functions",
            *(functions[name] for name in sorted(functions)),
            "## Types",
            *(types[name] for name in sorted(types)),
            "## Macros",
            *macros,
        ]
    )


def conventions(introduction: str) -> str:
    """Converts the comment at the top of the header. A paragraph of a few words is a heading."""
    _title, example, *paragraphs = uncomment(introduction).split("\n\n")
    while paragraphs[0].startswith("    "):
        example += "\n\n" + paragraphs.pop(0)
    sections = ["## Conventions", code(example)]
    for paragraph in paragraphs:
        if re.fullmatch(r"[\w ]{1,30}", paragraph):
            sections.append(f"### {paragraph}")
        elif paragraph.startswith("    "):
            sections.append(code(paragraph, "text"))
        else:
            sections.append(re.sub(r"\b(\w*_\w+)\b", r"`\1`", paragraph))
    return "\n\n".join(sections)


def declared_name(declaration: str) -> str:
    """Returns the name of the function, callback or type."""
    pattern = r"(\w+)\)?\(" if declaration.rstrip().endswith(");") else r"(\w+);\Z"
    found = re.search(pattern, declaration.rstrip())
    if found is None:
        raise ValueError(f"quorlock.h has a declaration of an unknown form: {declaration}")
    return found[1]


def item(name: str, comment: str, declaration: str) -> str:
    """Returns the section for one declaration, with a list of its fields or values."""
    parts = [f'### `{name}` {{ data-toc-label="{name.removeprefix("quorlock_")}" }}']
    members = MEMBER.findall(declaration)
    if not members:
        parts.append(code(declaration))
    parts.append(prose(comment))
    for text, member in members:
        description = textwrap.indent(prose(text), "    ").lstrip()
        parts.append(f"- `{' '.join(member.split())[:-1]}`: {description}")
    return "\n\n".join(parts)


def prose(comment: str) -> str:
    """Returns a comment as Markdown, with a paragraph for each note on ownership, threads or fork."""
    return re.sub(r"\s+(Ownership|Threads|Fork): ", r"\n\n**\1:** ", uncomment(comment))


def uncomment(comment: str) -> str:
    """Removes the asterisk from the start of each line."""
    return re.sub(r"^ *\* ?", "", comment, flags=re.MULTILINE).strip()


def code(text: str, language: str = "c") -> str:
    """Returns a fenced code block."""
    return f"```{language}\n{textwrap.dedent(text).strip()}\n```"
