"""An operator's remote command for n1, and the ledger that decides whether it is permitted."""

from edge.documents import Command, Scope
from tests.support import builders as a

N1, N2 = a.Device("n1"), a.Device("n2")
NONCE, KEY = a.opening_key("nonce").public, a.opening_key("key").public
ALL, SHOP = Scope(), Scope(name="shop", sites=("home",))


def ledger(scope=ALL, owner="shop", also=(), **trust):
    """Return the ledger of a device that runs ``web``, with an operator of this scope."""
    operators = (a.operator(scope=scope), a.operator("admin"))
    admin = a.signing_key("admin")
    history = (
        a.signed(a.trusted(operators=operators, **trust)),
        a.signed(a.voucher(), admin, *also),
        a.signed(a.member(N1)),
    )
    result = a.ledger_of(history, me=N1.id)
    if owner is not None:
        deployed = a.deployment(scope=owner)
        signed = a.signed(deployed, admin)
        result.record(a.trust.judge(signed, result, a.NOW))
    return result


def command(**changes):
    """Return a command for n1."""
    fields = {"fleet": a.FLEET, "device": N1.id, "nonce": NONCE, "key": KEY, "issued_at": a.NOW}
    return Command(call="exec", **{**fields, **changes})
