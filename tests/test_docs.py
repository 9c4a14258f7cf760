"""What the pages tell people to type can be typed in a fresh checkout."""

import re
from pathlib import Path

from edge.ctl.registry import resolver

ROOT = Path(__file__).parent.parent
PAGES = sorted(path for path in (*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), ROOT / "justfile"))
# In a line of its own, after a prompt, or between backticks.
ONLY_IN_VENV = re.compile(
    r"^(?:\$ )?(?:just|python -m) .*|`(?:just|python -m) [^`]*`", re.MULTILINE
)
OPEN_JOIN_FILE = re.compile(r"token create[^`\n]*> ?\w.*")


def pages_with(pattern):
    """What a pattern finds, by the page it is on."""
    found = {path.name: pattern.findall(path.read_text()) for path in PAGES}
    return {name: lines for name, lines in found.items() if lines}


def test_commands_do_not_need_our_environment_on_the_path():
    """`just`, and a Python with our modules, are in .venv alone: ./dev finds them."""
    assert pages_with(ONLY_IN_VENV) == {}


def test_no_page_has_a_join_file_written_for_everybody():
    """The shell makes a file that all users of a machine may read."""
    assert pages_with(OPEN_JOIN_FILE) == {}


def test_the_page_names_every_host_that_is_asked_without_tls():
    """And calls no other one safe."""
    lines = (ROOT / "docs/edgectl.md").read_text().splitlines()
    (line,) = (each for each in lines if "TLS" in each and "`localhost`" in each)
    assert set(re.findall(r"`(localhost|[\d.:]+)`", line)) == resolver.LOOPBACK_HOSTS
