"""Extracts shell commands from docs/operations.md."""

import re

from tests.support.hubs import ROOT

PAGE = ROOT / "docs/operations.md"
SECTION = re.compile(r"^#+ (.*)\n((?:(?!^#+ ).*\n)*)", re.MULTILINE)
BLOCK = re.compile(r"^```sh\n(.*?)^```", re.MULTILINE | re.DOTALL)


def lines(heading: str, number: int = 0) -> list[str]:
    """Return the lines of shell block ``number`` under a heading."""
    found = dict(SECTION.findall(PAGE.read_text()))[heading]
    return [each for each in BLOCK.findall(found)[number].splitlines() if each]
