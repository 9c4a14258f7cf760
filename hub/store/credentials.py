"""Revokes all read-only credentials in a database that is restored from a backup, or rekeyed.

These are dashboard links, metrics tokens and read-only MQTT certificates. A restored hub
recovers lost signed documents from the devices, but devices do not store these credentials. The hub
cannot learn which were revoked after the backup, so it revokes all of them. They are identified by
digest or key and not by date, so a wrong clock cannot leave one valid.
"""

from collections.abc import Mapping

from edge.api.hub import Event
from hub.keys import links, viewers
from hub.store.records import WriteBatch
from hub.store.state import HubState

REVOKED_TOKENS_DB_KEY = "revoked-tokens"
"""The database metadata key for the space-separated digests of revoked metrics tokens."""


def revoke_read_credentials(
    state: HubState, meta: Mapping[str, str], now: float, command: str = "restore"
) -> WriteBatch:
    """Return the database writes that revoke all read-only credentials, with an event for each."""
    ledger = state.ledger
    revoked_tokens = set(meta.get(REVOKED_TOKENS_DB_KEY, "").split())
    enabled = (each for _, each in sorted(ledger.integrations.items()) if each.is_on)
    integrations = [each for each in enabled if each.token and each.token not in revoked_tokens]
    revoked_tokens.update(each.token for each in integrations)
    stored_links = links.read_share_links(lambda key: meta.get(key, ""))
    rows = state.viewers.rows(state.issued, ledger, now)
    names = {
        "dashboard link": [
            each.name for each in links.valid_share_links(stored_links, ledger, now)
        ],
        "metrics token": [each.name for each in integrations],
        "MQTT certificate": sorted({row.name for row in rows if not row.is_revoked}),
    }
    certificates = viewers.read_only_certificates(state.issued)
    revoked_keys = viewers.add_revoked_keys(meta.get(viewers.REVOKED_META_KEY, ""), certificates)
    return WriteBatch(
        meta={
            links.SHARE_LINKS_DB_KEY: links.encode_share_links(()),
            links.SITE_LINKS_DB_KEY: links.encode_share_links(()),
            REVOKED_TOKENS_DB_KEY: " ".join(sorted(revoked_tokens)),
            viewers.REVOKED_META_KEY: revoked_keys,
        },
        events=tuple(_event(command, kind, n, now) for kind in names for n in names[kind]),
    )


def _event(command: str, kind: str, name: str, now: float) -> Event:
    text = f"the {command} revoked {kind} {name}"
    return Event(at=now, happened_at=now, kind="access", subject=name, text=text)
