"""Lets devices of release 0.1.0 connect after `edge-hub rekey`."""

from edge.documents import schemas
from edge.trust import rekeying
from hub.keys.identity import HubIdentity
from hub.store.state import HubState


def needed_cross_certificates(hub_keys: HubIdentity, state: HubState) -> bytes:
    """Return the certificates in which the hub's old CA signs its new one, or b"" if not needed.

    After `edge-hub rekey`, a device of release 0.1.0 needs them to connect, until it reports that
    it has the fleet's key list with the new CA. They are not sent for longer, because an older
    edgectl notices new keys only by a failed TLS handshake.
    """
    if not (hub_keys.cross_certificates and state.is_trusted_by_fleet):
        return b""
    chain = tuple(state.cache.trust_documents())
    version = chain[rekeying.count_retired_lists(chain)].version
    for device, latest in state.reports.items():
        if latest.schema > schemas.FIRST_SCHEMA or state.ledger.is_revoked(device):
            continue
        if not any(e.stream == "trust" and e.version >= version for e in latest.report.held):
            return hub_keys.cross_certificates
    return b""
