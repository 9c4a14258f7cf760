"""Request and response types of the hub's HTTP API.

The hub fills these types, `edgectl` reads them, and `GET /openapi.json` is generated
from them. A new field needs a line here, with a default for older hubs, and a line in
`hub.api` that fills it. Readers ignore unknown fields, and no released field is removed
or changes its meaning. Signed types reject unknown fields, so they appear here only as
`Row` subclasses.

Nothing here is signed, so it is for display: `edgectl` verifies signed documents itself
before it acts on them.
"""

from msgspec import Meta


def doc(description: str) -> Meta:
    """Return the annotation that gives a field its description in the OpenAPI document."""
    return Meta(description=description)
