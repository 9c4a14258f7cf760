"""Who may read the fleet's metrics: whoever shows a token that an operator gave out.

The hub knows its digest alone. It holds until an operator switches the integration off,
the operator who gave it is removed or gets a scope, or a restore revokes it.
"""

import hashlib
import hmac

from edge.documents import Integration
from edge.trust import Ledger
from hub.keys import readers


def reader(token: str, ledger: Ledger, revoked: str = "") -> str:
    """Return the integration whose token this is, "" for nobody's.

    ``revoked`` holds the digests that a restore revoked, separated by spaces.
    """
    shown = f"sha256:{hashlib.sha256(token.encode()).hexdigest()}"
    for name, each in sorted(ledger.integrations.items()):
        is_its = bool(each.token) and hmac.compare_digest(each.token, shown)
        if is_its and each.is_on and not _is_revoked(each, ledger, revoked):
            return name
    return ""


def revoked_names(ledger: Ledger, revoked: str) -> tuple[str, ...]:
    """Return the integrations that are enabled, but whose token is refused."""
    return tuple(
        name
        for name, each in sorted(ledger.integrations.items())
        if each.is_on and each.token and _is_revoked(each, ledger, revoked)
    )


def _is_revoked(integration: Integration, ledger: Ledger, revoked: str) -> bool:
    is_approved = readers.is_approved(ledger, ledger.signed.get(integration.stream, ()))
    return not is_approved or integration.token in revoked.split()
