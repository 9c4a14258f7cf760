"""Generates docs/asyncapi.json from the code; run `python -m tests.asyncapi`."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jsonschema
import msgspec

from edge import sealing
from hub.integrations import asyncapi

FILE = Path("docs/asyncapi.json")


def written() -> str:
    """Return the document with one value per line, for readable diffs."""
    text = msgspec.json.encode(asyncapi.asyncapi_document())
    return msgspec.json.format(text, indent=1).decode() + "\n"


def check(name: str, message: bytes) -> None:
    """Validate a message, and any signed documents in it, against its channel's schema."""
    components = asyncapi.asyncapi_document()["components"]
    value = msgspec.json.decode(message)
    pairs = [(value, components["messages"][name]["payload"])]
    pairs += _signed(value, components["schemas"])
    for each, schema in pairs:
        whole = {**schema, "components": components}
        jsonschema.Draft202012Validator(whole).validate(each)


def _signed(value: Any, schemas: dict[str, Any]) -> Iterator[tuple[Any, Any]]:
    """Yield each envelope's payload with its schema."""
    known = [each["properties"] for name, each in schemas.items() if "Signed" in name]
    for each in value.get("documents", [value] if "payloadType" in value else []):
        (found,) = (
            properties["payload"]["contentSchema"]
            for properties in known
            if re.match(properties["payloadType"]["pattern"], each["payloadType"])
        )
        yield msgspec.json.decode(sealing.from_text(each["payload"])), found


if __name__ == "__main__":
    FILE.write_text(written(), encoding="utf-8")
