"""The shared core of all Tutti programs, and in `tools` the operator's tools.

The shared core has the documents, trust, placement and protocols. It imports nothing from `tools`,
``netmesh``, ``node`` or ``hub``. Neither the hub nor a device may import the parser in `manifest`.

The modules directly in this package are public (docs/compatibility.md).
"""

__version__ = "0.7.0"
