"""Checks whether the changelog's first section has an upgrade step for a break.

A step is a list item below a language's heading, which names what it affects before its first colon.
A table row that starts with the language is also a step, which names old items in its second cell.
`node.mjs` runs this file as a program.
"""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path

CHANGELOG = (Path(__file__).resolve().parents[2] / "CHANGELOG.md").read_text()
#: The names that lead to an item, such as `("Lock", "acquire", "wait")` for an argument.
Item = tuple[str, ...]


def step_heads(language: str, changelog: str) -> list[str]:
    """Returns the part of each of the language's steps that names what the step affects."""
    section = changelog.split("\n## ")[1]
    heads = re.findall(rf"^\| {re.escape(language)} \|([^|]*)", section, re.MULTILINE)
    for heading in (language, "All languages"):
        steps = section.partition(f"\n### {heading}\n")[2].split("\n#")[0]
        heads += re.findall(r"^\* ((?:`[^`]*`|[^`:\n])*):", steps, re.MULTILINE)
    return heads


def named_items(language: str, changelog: str) -> set[Item]:
    """Returns the names in each code span of the language's steps."""
    spans = re.findall(r"`([^`]+)`", " ".join(step_heads(language, changelog)))
    return {tuple(re.findall(r"\w+", span)) for span in spans}


def has_step(item: Item, named: set[Item]) -> bool:
    """Returns whether a step names the end of `item`. A plain word needs the name before it."""
    shortest = 2 if len(item) > 1 and re.fullmatch(r"[A-Z]?[a-z]+", item[-1]) else 1
    return any(item[-length:] in named for length in range(shortest, len(item) + 1))


def outermost_missing(item: Item, existing: set[Item]) -> Item:
    """Returns the removed class or function that contained `item`, or else `item`."""
    parents = (item[:length] for length in range(1, len(item)))
    return next((parent for parent in parents if parent not in existing), item)


def accepted(language: str, breaks: list[Item], current: list[Item], changelog: str) -> list[bool]:
    """Returns whether each break has a step. `current` lists the items of today's interface."""
    named = named_items(language, changelog)
    existing = {item[:length] for item in current for length in range(1, len(item) + 1)}
    return [has_step(outermost_missing(item, existing), named) for item in breaks]


if __name__ == "__main__":
    text, *lists = json.load(sys.stdin)
    changed, today = ([tuple(item) for item in items] for items in lists)
    json.dump(accepted("Node.js", changed, today, text), sys.stdout)
