"""Finds the sections of the manual by their anchors, so that tests do not depend on its prose."""

import re
from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"
CODE_BLOCK_OR_HEADING = re.compile(r"^```(?s:.*?)^```|^#+ (.*)", re.MULTILINE)
FENCED_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```", re.MULTILINE | re.DOTALL)


def anchor(heading: str) -> str:
    """Return the anchor of a heading, as GitHub and MkDocs derive it."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def sections(page: str) -> dict[str, str]:
    """Return the text from each heading of a page to the next, by anchor."""
    headings = [match for match in CODE_BLOCK_OR_HEADING.finditer(page) if match[1]]
    ends = [*(match.start() for match in headings), len(page)][1:]
    return {anchor(h[1]): page[h.end() : end] for h, end in zip(headings, ends, strict=True)}


def section(link: str) -> str:
    """Return the text of a section such as ``guides/backup.md#move-the-hub``."""
    path, _, name = link.partition("#")
    return sections((DOCS / path).read_text())[name]


def code_blocks(page: str, language: str) -> list[str]:
    """Return the code blocks of a page such as ``guides/backup.md``, without the last newline."""
    text = (DOCS / page).read_text()
    return re.findall(rf"^```{language}\n(.*?)\n```", text, re.MULTILINE | re.DOTALL)
