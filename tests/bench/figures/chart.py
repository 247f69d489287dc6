"""Draws the payment rates as bars. The image is narrow, so that its text is readable on a phone."""

from __future__ import annotations

from html import escape
from typing import TYPE_CHECKING

from figures.markdown import QUEUES
from figures.payments import PLAIN, load_of, speed_rows

if TYPE_CHECKING:
    from figures.stored import Json, Results

TITLE = "Payments per second, relative to the plain queue"
_WIDTH, _MARGIN, _TOP, _LINE = 440, 14, 76, 21
#: The horizontal range of the bars. The names are to its left, and the ratios to its right.
_LEFT, _RIGHT = 140, 386
_SHORT_NAMES = {"Quorlock with the fence": "With the fence"}
_FONTS = "system-ui, -apple-system, 'Segoe UI', 'DejaVu Sans', sans-serif"
_STYLE = """<style>
    .page { fill: #ffffff; stroke: #d0d7de }
    text { fill: #1f2328 }
    .head { font-weight: 600; font-size: 14px }
    .load { font-weight: 600 }
    .quiet { font-size: 12px; fill: #59636e }
    .own { fill: #4ac26b } .other { fill: #afb8c1 }
    .interval, .plain { fill: none; stroke: #1f2328 }
    .plain { stroke-dasharray: 3 3 }
    @media (prefers-color-scheme: dark) {
      .page { fill: #0d1117; stroke: #30363d }
      text { fill: #e6edf3 }
      .quiet { fill: #9aa4af }
      .own { fill: #238636 } .other { fill: #57606a }
      .interval, .plain { stroke: #e6edf3 }
    }
  </style>"""


def draw(results: Results) -> str:
    """Returns the SVG image, with one group of bars for each load and queue."""
    rows = speed_rows(results)
    highest = max(one["ratio"]["high"] for row in rows for one in row["contenders"].values())
    scale = (_RIGHT - _LEFT) / highest
    shapes, y = [], _TOP
    for row in rows:
        shapes.append(_text("load", _MARGIN, y + 14, f"{QUEUES[row['queue']]}, {row['slots']} slots"))
        shapes.append(_text("quiet", _MARGIN, y + 30, load_of(row).capitalize()))
        top = y = y + 37
        for name, ratio in _ratios(row).items():
            shapes += _bar(name, ratio, y, scale)
            y += _LINE
        shapes.append(f'<path class="plain" d="M{_LEFT + scale:.1f} {top - 2}V{y + 2}"/>')
        y += 10
    height = y + 4
    elements = [
        f'<title id="title">{TITLE}</title>',
        f'<desc id="desc">{escape(" ".join(map(_describe, rows)))}</desc>',
        _STYLE,
        f'<rect class="page" x="0.5" y="0.5" width="{_WIDTH - 1}" height="{height - 1}" rx="10"/>',
        _text("head", _MARGIN, 28, TITLE),
        _text("quiet", _MARGIN, 48, "Longer is faster. The dashed line is the queue without locks."),
        _text("quiet", _MARGIN, 64, "Thin lines show 95% confidence intervals."),
        *shapes,
    ]
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{_WIDTH}" viewBox="0 0 {_WIDTH} {height}" '
        f'role="img" aria-labelledby="title desc" font-family="{_FONTS}" font-size="13">\n'
        + "".join(f"  {element}\n" for element in elements)
        + "</svg>\n"
    )


def _ratios(row: Json) -> dict[str, Json]:
    return {name: one["ratio"] for name, one in row["contenders"].items() if name != PLAIN}


def _describe(row: Json) -> str:
    ratios = ", ".join(f"{name} {ratio['median']:.2f}" for name, ratio in _ratios(row).items())
    return f"{QUEUES[row['queue']]}, {load_of(row)}: {ratios}."


def _bar(name: str, ratio: Json, y: int, scale: float) -> list[str]:
    kind = "own" if name.startswith("Quorlock") else "other"
    low, high = (_LEFT + ratio[end] * scale for end in ("low", "high"))
    width = ratio["median"] * scale
    return [
        _text("name", _MARGIN, y + 15, _SHORT_NAMES.get(name, name)),
        f'<rect class="{kind}" x="{_LEFT}" y="{y + 3}" width="{width:.1f}" height="15"/>',
        f'<path class="interval" d="M{low:.1f} {y + 7}v7m0 -3.5H{high:.1f}m0 -3.5v7"/>',
        _text("ratio", _RIGHT + 10, y + 15, f"{ratio['median']:.2f}"),
    ]


def _text(kind: str, x: int, y: int, content: str) -> str:
    return f'<text class="{kind}" x="{x}" y="{y}">{escape(content)}</text>'
