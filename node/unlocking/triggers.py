"""How the daemon recognises an unlock request, before it has loaded the rest."""

CONNECTION_PREFIX = b"\xc3"
"""The first byte of an unlock request's connection to the mesh's TCP port."""
