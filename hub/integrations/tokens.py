"""Checks the bearer tokens that give integrations access to the fleet's metrics.

The hub stores only a token's digest. A token is valid until the integration is disabled, the
operator who issued it is removed or loses fleet-wide permissions, or restoring the hub from a
backup revokes it.
"""

import hmac

from edge.blobs.image_index import sha256_digest
from edge.documents import Integration
from edge.trust import Ledger
from hub.keys import readers


def find_integration_by_token(token: str, ledger: Ledger, revoked: str = "") -> str:
    """Return the name of the integration that has this bearer token, or "".

    ``revoked`` holds the space-separated digests of tokens revoked by restoring a backup.
    """
    digest = sha256_digest(token.encode())
    for name, integration in sorted(ledger.integrations.items()):
        matches = bool(integration.token) and hmac.compare_digest(integration.token, digest)
        if matches and integration.is_on and not _is_revoked(integration, ledger, revoked):
            return name
    return ""


def revoked_integration_names(ledger: Ledger, revoked: str) -> tuple[str, ...]:
    """Return the names of the enabled integrations whose bearer token has been revoked."""
    enabled = {name: e for name, e in ledger.integrations.items() if e.is_on and e.token}
    return tuple(sorted(name for name in enabled if _is_revoked(enabled[name], ledger, revoked)))


def _is_revoked(integration: Integration, ledger: Ledger, revoked: str) -> bool:
    is_approved = readers.may_grant_read_access(ledger, ledger.signed.get(integration.stream, ()))
    return not is_approved or integration.token in revoked.split()
