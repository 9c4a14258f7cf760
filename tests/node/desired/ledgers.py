"""Builds a device's ledger from signed documents."""

from edge.trust import Ledger
from tests.support import builders as a
from tests.support.verification import record_accepted

N1, N2 = a.Device("n1"), a.Device("n2")


def device(*documents) -> Ledger:
    """Return n1's ledger with these documents added."""
    ledger = a.ledger_of(a.enrolled(N1), me=N1.id, counts_uses=False)
    for each in documents:
        record_accepted(ledger, each)
    return ledger
