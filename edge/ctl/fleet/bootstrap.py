"""Fills an empty trust store from the hub, given the fingerprint of the fleet's root key."""

import time

from edge import tls
from edge.ctl.home import trust_store
from edge.ctl.home.trust_store import TrustStore
from edge.ctl.hub import http_client
from edge.ctl.hub.api import HubClient
from edge.ctl.output.exits import add_unreachable_hub_hint
from edge.errors import ConfigError, TrustError


def fetch_trusted_keys(store: TrustStore, url: str, at_least: int = 0) -> None:
    """Download, verify and save the fleet's lists of trusted keys, which contain the hub's CA.

    The connection is not authenticated, so nothing private is sent. ``at_least`` is a version that
    is known to exist.
    """
    address, unverified = http_client.parse_address(url), tls.unverified_context()
    with add_unreachable_hub_hint(), http_client.HubConnection(address, unverified) as connection:
        envelopes = HubClient(connection).get_trusted_key_updates(0)
    for data in envelopes:
        verdict = store.verify_and_store_document(data, time.time())
        trust_store.require_verified_document(verdict, f"the key list from {url}")
    if store.ledger.trust is None:
        raise ConfigError(f"hub {url} belongs to no fleet yet; run `edgectl hub adopt` first")
    if store.ledger.trust.version < at_least:
        problem = f"cannot trust {url}: its list of trusted keys is older than this key"
        raise TrustError("rolled-back", f"{problem}; run `edgectl doctor` as an operator")
    store.save()
