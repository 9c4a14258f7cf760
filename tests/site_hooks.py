"""MkDocs hooks: build the navigation from docs/index.md, so that pages are listed only once.

A `##` heading is a part and a `###` heading a group in it. A table row or list item that
begins with a link is a page.
"""

import re
from pathlib import Path

HEADING = re.compile(r"(##|###) (.+)")
PAGE = re.compile(r"[|*] \[([^\]]+)\]\(([^)#]+\.md)\)")


def navigation(index: str) -> list[dict]:
    """Return the `nav` setting for the text of the index page."""
    parts: list[dict] = [{"Home": "index.md"}]
    part = group = parts
    for line in index.splitlines():
        if heading := HEADING.fullmatch(line):
            group = []
            if heading[1] == "##":
                parts.append({heading[2]: group})
                part = group
            else:
                part.append({heading[2]: group})
        elif page := PAGE.match(line):
            group.append({page[1]: page[2]})
    return parts


def on_config(config):
    config.nav = navigation(Path(config.docs_dir, "index.md").read_text(encoding="utf-8"))
    return config
