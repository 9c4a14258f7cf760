import pytest

from edge.documents import Scope
from edge.trust import Ledger
from hub.keys import readers
from tests.support import builders

ANNA, BOB = builders.operator("anna"), builders.operator("bob")
SCOPED = builders.operator("anna", scope=Scope(name="lab", sites=("lab",)))
EXPIRED = builders.operator("anna", expires_at=1.0)


@pytest.mark.parametrize(
    ("operators", "threshold", "is_approved"),
    [
        ((ANNA, BOB), 1, True),
        ((EXPIRED, BOB), 1, True),
        ((BOB,), 1, False),
        ((SCOPED, BOB), 1, False),
        ((ANNA, BOB), 2, False),
    ],
)
def test_read_access_needs_a_current_unscoped_signer(operators, threshold, is_approved):
    """Anna signed alone; root has changed the operators since."""
    trust = builders.trusted(operators=operators, operator_threshold=threshold)
    ledger = Ledger(fleet=builders.FLEET, anchor="", trust=trust)
    assert readers.may_grant_read_access(ledger, {ANNA.key}) is is_approved
