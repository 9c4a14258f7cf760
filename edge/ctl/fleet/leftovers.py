"""What runs on although it could not be signed today.

A removed operator's key may have been stolen. Its tokens let nobody in any more and its
approvals no longer count for secrets, but devices that joined by it are members, and
what it deployed runs until somebody ends it.

What was believed once is not judged anew when the rules change: it runs, and its next
version is refused. That is better known before somebody needs the next version.
"""

from collections.abc import Iterable

import msgspec

from edge import documents, envelope, trust
from edge.api.access import CertificateRow
from edge.documents import Deployment
from edge.errors import WireError
from edge.trust import Ledger


class Leftovers(msgspec.Struct, frozen=True, kw_only=True):
    """What one key signed, as far as it is in force."""

    tokens: dict[str, tuple[str, ...]]
    """Token's id → the devices that joined by it."""
    approvals: tuple[str, ...]
    """Devices that nobody else approved."""
    deployments: tuple[str, ...]

    def lines(self) -> tuple[str, ...]:
        """Return a line for each thing, with the command that ends it."""
        tokens = (
            f"token {one}, by which {', '.join(names) or 'no device'} joined: "
            f"edgectl token revoke {one}"
            for one, names in self.tokens.items()
        )
        approvals = (
            f"the approval of {name}: the next secret for it asks you"
            for name in self.approvals
        )
        deployments = (
            f"the newest version of {name}: deploy it anew, or edgectl delete {name}"
            for name in self.deployments
        )
        return (*tokens, *approvals, *deployments)


def of(ledger: Ledger, key: str) -> Leftovers:
    """Return what a key signed that is in force."""
    revoked = ledger.revocation.vouchers if ledger.revocation else ()
    tokens = (
        each.id
        for each in ledger.vouchers.values()
        if key in ledger.signed.get(each.stream, ()) and each.id not in revoked
    )
    approvals = (
        ledger.members[device].member.name
        for device, approval in ledger.approvals.items()
        if device in ledger.members and not ledger.is_revoked(device)
        if all(key in word.signers for word in approval.words)
    )
    deployments = (
        each.name
        for each in ledger.deployments.values()
        if key in ledger.signed.get(each.stream, ())
    )
    return Leftovers(
        tokens={one: _joined(ledger, one) for one in sorted(tokens)},
        approvals=tuple(sorted(approvals)),
        deployments=tuple(sorted(deployments)),
    )


def certificate_names(rows: Iterable[CertificateRow], operator: str) -> list[str]:
    """Return the valid MQTT certificates that end with an unscoped operator.

    That includes those whose operator an earlier release did not record.
    """
    valid = (row for row in rows if not row.is_revoked)
    return sorted({r.name for r in valid if operator in r.operators or not r.operators})


def _joined(ledger: Ledger, token: str) -> tuple[str, ...]:
    """Return the names of the devices that joined by a token and are trusted still."""
    devices = ledger.uses.get(token, ())
    return tuple(
        sorted(
            ledger.members[one].member.name
            for one in devices
            if not ledger.is_revoked(one)
        )
    )


def overreaching(shown: Iterable[bytes], ledger: Ledger) -> dict[str, str]:
    """Return deployment → what it asks of devices that its signers may not give.

    ``shown`` are envelopes of the hub's; only what the ledger believes is looked at.
    """
    found: dict[str, str] = {}
    for data in shown:
        try:
            sealed = envelope.decode(data)
            document = documents.parse(sealed.payload_type, sealed.body)
        except WireError:
            continue  # `edgectl` says so where it reads them
        head = ledger.head(document.stream)
        is_believed = head is not None and head.digest == sealed.digest
        if not isinstance(document, Deployment) or not is_believed:
            continue
        signed = envelope.signers(sealed) & ledger.operators.keys()
        scopes = [ledger.operators[key].scope for key in signed]
        refused = trust.overreach(document, scopes)
        if refused is not None:
            found[document.name] = refused.problem
    return found
