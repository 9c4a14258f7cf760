"""How the daemon recognises a request for replication, before it has loaded the rest."""

CONNECTION_PREFIX = b"\xc2"
"""The first byte of a sync's connection to the mesh's TCP port."""
PROMOTE_REQUEST_FILE, PROMOTE_REPLY_FILE = "promote-request.json", "promote-reply.json"
"""The files in the run folder with which `edge-node promote` talks to the daemon."""
