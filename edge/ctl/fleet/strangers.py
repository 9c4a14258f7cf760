"""Whose documents a list of devices has to judge.

Those of a small fleet are judged each time. Ten thousand take seconds, so there a
device is passed over while the hub lists it as this machine judged it before. Nothing
is signed or sealed on that ground: it decides only which warnings a list has.
"""

from collections.abc import Collection, Sequence

from edge.api.nodes import NodeRow
from edge.trust import Ledger

FEW = 200
"""Devices whose documents are judged in about a tenth of a second."""
ALONE = 50
"""Asking for one device's documents takes as long as judging those of so many."""


def doubted(rows: Sequence[NodeRow], ledger: Ledger) -> frozenset[str] | None:
    """Return the ids of who is new, changed or missing; None to judge everybody."""
    if len(rows) <= FEW:
        return None
    found = set(ledger.names.values()) - {row.id for row in rows}
    found.update(
        row.id for row in rows if row.state != "revoked" and not _is_known(row, ledger)
    )
    return frozenset(found) if len(found) * ALONE <= len(rows) else None


def streams(devices: Collection[str]) -> tuple[str, ...]:
    """Return what says who these devices are, in the order of judging."""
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
