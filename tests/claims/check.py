"""Link the claims of a page in docs/ to the tests that verify them.

`tests/claims/NAME.toml` belongs to the page `NAME.md` in docs/. Each table is named after
the anchor of a heading in the page. Its keys summarise the claims of that section and
are not compared with the page; its values are the tests that fail if a claim becomes false.
"""

import re
import tomllib
from collections.abc import Iterable
from pathlib import Path

from tests.support import manual

ROOT = Path(__file__).parent.parent.parent
TEST = re.compile(r"^(?:async )?def (test_\w+)\(", re.MULTILINE)
LINK = re.compile(r"tests/\S+::\w+")


def problems(path: str) -> list[str]:
    """Return the mismatches between a page, its claims and the tests."""
    page = (manual.DOCS / path).read_text()
    sections = tomllib.loads((ROOT / f"tests/claims/{Path(path).stem}.toml").read_text())
    claims = [claim for section in sections.values() for claim in section.items()]
    named = {test for _, tests in claims for test in tests}
    return [
        *(f"no such heading: #{each}" for each in set(sections) - set(manual.sections(page))),
        *(f"claim without a test: {claim}" for claim, tests in claims if not tests),
        *(f"no such test: {each}" for each in sorted(named - existing(named))),
        *(f"the page names a test: {each}" for each in LINK.findall(page)),
    ]


def existing(named: Iterable[str]) -> set[str]:
    """Return all tests in the files that the named tests are in."""
    files = {name.partition("::")[0] for name in named}
    return {
        f"{file}::{test}"
        for file in files
        if (ROOT / file).is_file()
        for test in TEST.findall((ROOT / file).read_text())
    }
