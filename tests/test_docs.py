"""The commands in the documentation work in a fresh checkout."""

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
    """Return the pattern's matches by page name."""
    found = {path.name: pattern.findall(path.read_text()) for path in PAGES}
    return {name: lines for name, lines in found.items() if lines}


def test_commands_do_not_need_our_environment_on_the_path():
    """`just` and a Python with Tutti's modules exist only in .venv, which ./dev uses."""
    assert pages_with(ONLY_IN_VENV) == {}


def test_no_page_writes_a_join_file_by_shell_redirection():
    """The shell would create a world-readable file."""
    assert pages_with(OPEN_JOIN_FILE) == {}


def test_the_manual_lists_exactly_the_registry_hosts_used_without_tls():
    lines = (ROOT / "docs/edgectl.md").read_text().splitlines()
    (line,) = (each for each in lines if "TLS" in each and "`localhost`" in each)
    assert set(re.findall(r"`(localhost|[\d.:]+)`", line)) == resolver.LOOPBACK_HOSTS
