"""Generates the JSON schemas in the OpenAPI and AsyncAPI descriptions.

A description contains a Python type wherever a schema belongs; msgspec converts it.
"""

from typing import Any

import msgspec

JsonObject = dict[str, Any]


def expand_schemas(description: JsonObject) -> tuple[JsonObject, JsonObject]:
    """Replace Python types in an API description with JSON schemas; also return the components.

    The suffix ``Row`` is removed from schema names, so `NodeRow` is Node in generated clients.
    Those names are part of the released API. A description cannot have both `Node` and `NodeRow`,
    because they would clash.
    """
    types: list[object] = []
    msgspec.to_builtins(description, enc_hook=types.append)
    components = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    text = msgspec.json.encode(components).replace(b'Row"', b'"')
    # Other languages lack \A and \Z; their ^ and $ have the same meaning.
    text = text.replace(rb'"pattern":"\\A', b'"pattern":"^').replace(rb'\\Z"', b'$"')
    schemas, named = msgspec.json.decode(text, type=tuple[list[JsonObject], JsonObject])
    clashes = sorted(e for e in components[1] if f"{e}Row" in components[1])
    assert not clashes, f"rename {clashes}: Row types take these names"  # noqa: S101 - an invariant
    by_type = dict(zip(types, schemas, strict=True))
    return msgspec.to_builtins(description, enc_hook=by_type.get), named
