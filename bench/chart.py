"""Draws the first rows of the peers' table as bars."""

import html
import re
from collections.abc import Iterator

# One for each of these rows. A cell's first number is drawn.
PANELS = [
    ("A backlog: messages a second", "{:,.0f}"),
    ("The same beside an open transaction", "{:,.0f}"),
    ("From enqueue to Kafka at 1,000 transactions a second, p50 (less is better)", "{:.1f} ms"),
]
WIDTH, LEFT, LONGEST, LINE = 680, 160, 430, 22


def cells_of(row: str) -> list[str]:
    return [cell.strip() for cell in row.strip("|").split("|")[1:]]


def bars(top: int, names: list[str], row: str, form: str) -> Iterator[str]:
    values = [float(re.findall(r"[0-9][0-9,.]*", cell)[0].replace(",", "")) for cell in cells_of(row)]
    for place, (name, value) in enumerate(zip(names, values, strict=True), 1):
        y, length = top + place * LINE, round(LONGEST * value / max(values))
        colour = "#2563a8" if name == "outbox" else "#a9b2bc"
        yield f'<text x="{LEFT - 8}" y="{y}" text-anchor="end">{html.escape(name)}</text>'
        yield f'<rect x="{LEFT}" y="{y - 13}" width="{length}" height="16" fill="{colour}"/>'
        yield f'<text x="{LEFT + length + 6}" y="{y}">{form.format(value)}</text>'


def svg_of(table: str) -> str:
    head, _, *rows = table.splitlines()
    names = cells_of(head)
    panel = (len(names) + 2) * LINE
    size = f'width="{WIDTH}" height="{len(PANELS) * panel}"'
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">', f'<rect {size} fill="white"/>']
    for place, (title, form) in enumerate(PANELS):
        top = place * panel + LINE + 4
        parts += [f'<text x="16" y="{top}" font-weight="bold">{title}</text>', *bars(top, names, rows[place], form)]
    return "\n".join([*parts, "</svg>", ""])
