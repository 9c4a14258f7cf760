"""Fetches the root-signed lists of trusted keys from a hub whose CA is not known yet."""

import time

from edge import tls
from edge.ctl.home import trust_store
from edge.ctl.home.trust_store import TrustStore
from edge.ctl.hub import http_client
from edge.ctl.hub.api import HubClient
from edge.ctl.output.exits import add_unreachable_hub_hint
from edge.errors import ConfigError, TrustError


def download_key_lists(url: str, after: int) -> tuple[bytes, ...]:
    """Return the lists of trusted keys after this version; the caller must verify them.

    The connection is not authenticated, so nothing private is sent.
    """
    address = http_client.parse_address(url)
    with http_client.HubConnection(address, tls.unverified_context()) as connection:
        return HubClient(connection).get_trusted_key_updates(after)


def fetch_trusted_keys(store: TrustStore, url: str, at_least: int = 0) -> None:
    """Download, verify and save the fleet's lists of trusted keys, which contain the hub's CA.

    ``at_least`` is a version that is known to exist.
    """
    with add_unreachable_hub_hint():
        envelopes = download_key_lists(url, 0)
    for data in envelopes:
        verdict = store.verify_and_store_document(data, time.time())
        trust_store.require_verified_document(verdict, f"the key list from {url}")
    if store.ledger.trust is None:
        raise ConfigError(f"hub {url} belongs to no fleet yet; run `edgectl hub adopt` first")
    if store.ledger.trust.version < at_least:
        problem = f"cannot trust {url}: its list of trusted keys is older than this key"
        raise TrustError("rolled-back", f"{problem}; run `edgectl doctor` as an operator")
    store.save()
