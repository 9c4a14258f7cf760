"""The commands in the documentation work in a fresh checkout, and its links resolve."""

import re
from pathlib import Path

from edge.ctl.registry import resolver
from tests.support import manual

ROOT = Path(__file__).parent.parent
PAGE_PATTERNS = ("*.md", "docs/**/*.md", "tests/*/README.md", "justfile")
PAGES = sorted(path for pattern in PAGE_PATTERNS for path in ROOT.glob(pattern))
# In a line of its own, after a prompt, or between backticks.
ONLY_IN_VENV = re.compile(
    r"^(?:\$ )?(?:just|python -m) .*|`(?:just|python -m) [^`]*`", re.MULTILINE
)
OPEN_JOIN_FILE = re.compile(r"token create[^`\n]*> ?\w.*")
RELATIVE_LINK = re.compile(r'(?:\]\(|src="|srcset=")([^\s:)"]+)[)"]')
PAGE_PATH = re.compile(r"docs/[\w/-]+\.md")
RELEASED_PAGES = (
    *("brokers", "edgectl", "firmware", "images", "install"),
    *("observability", "operations", "protocol", "systemd", "reference/systemd"),
)


def pages_with(pattern):
    """Return the pattern's matches by page."""
    found = {path: pattern.findall(path.read_text()) for path in PAGES}
    return {name: lines for name, lines in found.items() if lines}


def test_commands_do_not_need_our_environment_on_the_path():
    """`just` and a Python with Tutti's modules exist only in .venv, which ./dev uses."""
    assert pages_with(ONLY_IN_VENV) == {}


def test_no_page_writes_a_join_file_by_shell_redirection():
    """The shell would create a world-readable file."""
    assert pages_with(OPEN_JOIN_FILE) == {}


def test_the_manual_lists_exactly_the_registry_hosts_used_without_tls():
    section = manual.section("guides/deploy.md#what-deploy-does")
    hosts = re.findall(r"`(localhost|\d*[.:][\d.:]+)`", section)
    assert set(hosts) == resolver.LOOPBACK_HOSTS


def is_broken(page, link):
    path, _, anchor = link.partition("#")
    target = page.parent / path if path else page
    return not target.exists() or (anchor and anchor not in manual.sections(target.read_text()))


def test_relative_links_resolve():
    """`./dev docs` checks neither the pages outside the site nor pictures in HTML."""
    links = [(page, link) for page, found in pages_with(RELATIVE_LINK).items() for link in found]
    assert [(page.name, link) for page, link in links if is_broken(page, link)] == []


def test_the_pages_that_programs_name_exist():
    """Released programs name some of the old paths, so those pages must stay."""
    released = {f"docs/{name}.md" for name in RELEASED_PAGES}
    folders = ("edge", "firmware-images", "hub", "netmesh", "node")
    files = (path for folder in folders for path in (ROOT / folder).rglob("*") if path.is_file())
    texts = (path.read_text(errors="replace") for path in files if path.suffix != ".pyc")
    named = {name for text in texts for name in PAGE_PATH.findall(text)}
    assert {name for name in named | released if not (ROOT / name).exists()} == set()
