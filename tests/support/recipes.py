"""Extracts shell commands from the manual."""

import re

from tests.support import manual

BLOCK = re.compile(r"^```sh\n(.*?)^```", re.MULTILINE | re.DOTALL)


def lines(link: str, number: int = 0) -> list[str]:
    """Return the lines of shell block ``number`` in a section, given as ``page#anchor``."""
    return [each for each in BLOCK.findall(manual.section(link))[number].splitlines() if each]
