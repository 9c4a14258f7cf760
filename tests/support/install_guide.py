"""Runs the servers of docs/guides/installation.md on a bare root, and queries them."""

import re
from contextlib import ExitStack

from tests.support.bare_root import Root
from tests.support.hubs import PATIENCE
from tests.support.labs import ROOT

PAGE = (ROOT / "docs/guides/installation.md").read_text()
URL, REGISTRY = "https://127.0.0.1:8443", "127.0.0.1:5000"
STORAGE = f"""\
version: 0.1
storage: {{filesystem: {{rootdirectory: /var/lib/registry}}}}
http: {{addr: "{REGISTRY}"}}
"""


def find_one(pattern: str, text: str = PAGE) -> str:
    """Return the only match of a pattern."""
    (only,) = re.findall(pattern, text, re.MULTILINE)
    return str(only)


def serve(root: Root, running: ExitStack, *words: str) -> None:
    """Run a program until the end of the tests."""
    process = root.start(*words)

    def end() -> None:
        process.terminate()
        process.wait(PATIENCE)

    running.callback(end)


def http_status(root: Root, url: str) -> str:
    """Return the status that a web server answers with."""
    script = 'curl -ks -o /dev/null -w "%{http_code}" "$0" || true'
    return root.run("sh", "-c", script, url)
