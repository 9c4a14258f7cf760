"""Decides which devices' signed enrolment records `edgectl get nodes` has to verify.

In a small fleet all are verified every time. Ten thousand take seconds, so in a large fleet a
device is skipped if the hub's entry matches what this machine verified before. Nothing is signed or
encrypted on that basis: skipping only affects the warnings of the list.
"""

from collections.abc import Collection, Sequence

from edge.api.nodes import NodeRow
from edge.trust import Ledger

SMALL_FLEET_MAX_DEVICES = 200
"""The number of devices whose documents are verified in about 0.1 s."""
FETCH_TO_VERIFY_COST_RATIO = 50
"""Fetching one device's documents takes as long as verifying this many devices."""


def devices_to_verify(rows: Sequence[NodeRow], ledger: Ledger) -> frozenset[str] | None:
    """Return the ids of new, changed or missing devices; None to verify all."""
    if len(rows) <= SMALL_FLEET_MAX_DEVICES:
        return None
    ids = set(ledger.names.values()) - {row.id for row in rows}
    ids.update(row.id for row in rows if row.state != "revoked" and not _is_known(row, ledger))
    return frozenset(ids) if len(ids) * FETCH_TO_VERIFY_COST_RATIO <= len(rows) else None


def device_signed_document_names(devices: Collection[str]) -> tuple[str, ...]:
    """Return the names of these devices' signed documents, in the order to verify them."""
    own = [f"{kind}/{each}" for each in sorted(devices) for kind in ("member", "node")]
    return ("voucher/", *own) if own else ()


def _is_known(row: NodeRow, ledger: Ledger) -> bool:
    member, node = ledger.head(f"member/{row.id}"), ledger.head(f"node/{row.id}")
    return (
        member is not None
        and member.digest == row.member
        and (node.counter[0] if node else 0) == row.node_version
        and ledger.names.get(row.name) == row.id
        and row.id not in ledger.gone
        and row.voucher not in ledger.closed
    )
