"""The hub stores a countersignature on a lapsed operator's join token or secret."""

import pytest

from edge.documents import Scope
from edge.trust import Accepted, Known, Refused, judge, succession
from hub.intake import bundles
from hub.store import records
from hub.store.state import DatabaseSnapshot, load_state
from tests.support import builders
from tests.support.builders import DAY, HUB, NOW, STRANGER, Device, enrolled, signed

N1, N2 = Device("n1"), Device("n2")
NEXT, SCOPED = builders.signing_key("next"), builders.signing_key("north")
OTHERS = builders.operator("next"), builders.operator("north", scope=Scope(name="north"))
TRUST, TOKEN, MEMBER, LATECOMER = enrolled(N1, N2)
COUNTERSIGNED = succession.countersign(TOKEN, NEXT)
LAPSES = {"removed": (), "expired": (builders.operator(expires_at=NOW - DAY),)}


class Hub:
    def __init__(self):
        self.rows = []
        self.restart()

    def restart(self):
        meta = {"fleet": builders.FLEET, "anchor": builders.empty_ledger().anchor}
        self.state = load_state(HUB.public, DatabaseSnapshot(meta=meta, documents=self.rows))
        assert not self.state.damaged

    def submit(self, *envelopes):
        result = bundles.verify_and_apply_documents(self.state, envelopes, NOW)
        self.rows += [records.accepted_document_row(e, NOW) for e in result.accepted_documents]
        return result.verdicts[-1]

    def lapsed(self):
        return succession.lapsed_documents(self.state.ledger, NOW)

    def verify_token_on_a_new_machine(self):
        ledger, cache = builders.empty_ledger(), self.state.cache
        for each in cache.trust:
            ledger.record(judge(each.envelope, ledger, NOW))
        return judge(cache.get(builders.voucher().stream).envelope, ledger, NOW)


@pytest.fixture(params=LAPSES)
def hub(request):
    made = Hub()
    made.submit(TRUST, TOKEN, MEMBER)
    assert not made.lapsed()
    made.submit(signed(builders.trusted(2, operators=(*LAPSES[request.param], *OTHERS))))
    assert list(made.lapsed()) == ["operator"]
    return made


def test_new_machines_accept_the_token_but_it_admits_no_device(hub):
    assert isinstance(hub.verify_token_on_a_new_machine(), Refused)
    assert isinstance(hub.submit(COUNTERSIGNED), Accepted)
    for _ in range(2):
        for replayed in (TOKEN, COUNTERSIGNED):
            assert isinstance(hub.submit(replayed), Known)
        assert not hub.lapsed()
        assert isinstance(hub.verify_token_on_a_new_machine(), Accepted)
        assert hub.submit(LATECOMER).reason == "voucher-closed"
        hub.restart()


@pytest.mark.parametrize(
    "data",
    [
        succession.countersign(TOKEN, STRANGER),
        succession.countersign(TOKEN, SCOPED),
        signed(builders.voucher(), NEXT),
        succession.adopt_token(TOKEN, SCOPED),
    ],
    ids=["stranger", "other scope", "creator's signature dropped", "adopted by another scope"],
)
def test_ignores_other_signatures(hub, data):
    assert isinstance(hub.submit(data), Known)
    assert hub.lapsed()
    assert hub.submit(LATECOMER).reason == "voucher-closed"


def test_a_token_outlives_any_number_of_operators(hub):
    data = TOKEN
    for version in range(3, 15):
        name = f"successor-{version}"
        hub.submit(signed(builders.trusted(version, operators=(builders.operator(name),))))
        data = succession.countersign(data, builders.signing_key(name))
        assert isinstance(hub.submit(data), Accepted)
    hub.restart()
    assert isinstance(hub.verify_token_on_a_new_machine(), Accepted)


def test_an_adopted_token_admits_devices_and_cannot_be_replaced_by_a_replay(hub):
    adopted = succession.adopt_token(TOKEN, NEXT)
    assert isinstance(hub.submit(adopted), Accepted)
    hub.restart()
    for replayed in (TOKEN, COUNTERSIGNED):
        assert bundles.to_api_result(hub.submit(replayed)).envelope == adopted.decode()
    assert isinstance(hub.verify_token_on_a_new_machine(), Accepted)
    assert isinstance(hub.submit(LATECOMER), Accepted)


def test_only_an_adoption_reopens_a_closed_token(hub):
    hub.submit(COUNTERSIGNED)
    for data in (signed(builders.voucher(), NEXT), succession.adopt_token(TOKEN, SCOPED)):
        assert hub.submit(data, LATECOMER).reason == "voucher-closed"
    hub.submit(succession.adopt_token(COUNTERSIGNED, NEXT))
    hub.restart()
    assert isinstance(hub.submit(LATECOMER), Accepted)


def test_a_closed_token_stays_closed_when_its_countersigner_leaves(hub):
    assert list(succession.adoptable_tokens(hub.state.ledger, NOW))
    hub.submit(COUNTERSIGNED, signed(builders.trusted(3, operators=(builders.operator("third"),))))
    assert not list(succession.adoptable_tokens(hub.state.ledger, NOW))


@pytest.mark.parametrize(
    "lapse", [*LAPSES.values(), (builders.operator(scope=Scope(name="south")),)]
)
def test_a_secret_gets_another_signature_only_if_it_needs_and_deserves_it(lapse):
    hub = Hub()
    secret = builders.secret("web/pw", N1)
    everyone = builders.trusted(2, operators=(builders.operator(), *OTHERS))
    hub.submit(TRUST, signed(everyone), signed(secret))
    assert isinstance(hub.submit(signed(secret, NEXT)), Known)
    hub.submit(signed(builders.trusted(3, operators=(*lapse, *OTHERS))))
    assert isinstance(hub.submit(signed(secret, SCOPED)), Known)
    assert isinstance(hub.submit(signed(secret, NEXT)), Accepted)
    hub.submit(signed(secret))
    hub.restart()
    assert hub.state.cache.get(secret.stream).envelope == signed(secret, NEXT)


def test_revoked_devices_need_no_countersignature(hub):
    hub.submit(signed(builders.revocation(devices=(N1.id,)), NEXT))
    assert not hub.lapsed()
