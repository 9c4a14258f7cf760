"""The commands and files of the upgrade guide, which the tests on real devices follow."""

import re
import shlex

from tests.support import manual

GUIDE = "guides/upgrade.md"


def block(anchor: str, language: str) -> str:
    """Return all code in one language of a section."""
    text = manual.section(f"{GUIDE}#{anchor}")
    return "".join(re.findall(rf"^```{language}\n(.*?)^```", text, re.DOTALL | re.MULTILINE))


def commands(anchor: str) -> list[list[str]]:
    """Return the arguments of each `edgectl` command of a section."""
    lines = (shlex.split(line, comments=True) for line in block(anchor, "sh").splitlines())
    return [arguments for program, *arguments in lines if program == "edgectl"]
