"""Generates docs/openapi.json from the hub's routes; `./dev fmt` runs it."""

import msgspec

from edge import __version__
from hub.api import openapi
from hub.api.routes import ROUTE_GROUPS
from tests.support import manual

FILE = manual.DOCS / "openapi.json"


def render() -> bytes:
    """Return the document with one value per line, for readable diffs."""
    content = msgspec.json.encode(openapi.openapi_document(ROUTE_GROUPS, __version__))
    return msgspec.json.format(content, indent=1) + b"\n"


if __name__ == "__main__":
    FILE.write_bytes(render())
