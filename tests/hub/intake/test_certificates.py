from pathlib import Path

import pytest

from edge.trust import Refused
from hub.intake import bundles
from hub.intake.bundles import BundleResult
from hub.intake.certificates import CertificateIssuer
from hub.store.state import HubState
from tests.support import builders, desks
from tests.support.builders import DAY, HUB, NOW, Device, empty_ledger, enrolled, signed

N1 = Device("n1")


@pytest.fixture
def office(tmp_path: Path) -> CertificateIssuer:
    """A CA that issues for ninety days."""
    return CertificateIssuer(identity=desks.make(tmp_path), lifetime=90 * DAY)


@pytest.fixture
def state() -> HubState:
    """A hub nobody joined yet."""
    return HubState(hub=HUB.public, ledger=empty_ledger())


def test_who_joins_gets_a_certificate(office: CertificateIssuer, state: HubState) -> None:
    """In the answer to its member document, and in the batch."""
    taken = bundles.accept_bundle(state, enrolled(N1), NOW)
    results, made = office.certify(state, taken, NOW)
    assert [bool(each.certificate) for each in results] == [False, False, True]
    assert results[2].certificate.encode() == made[0].pem
    assert state.issued["n1"] == [*made]


def test_who_asks_again_gets_the_same(office: CertificateIssuer, state: HubState) -> None:
    """The answer got lost; nothing new is made."""
    first = office.certify(state, bundles.accept_bundle(state, enrolled(N1), NOW), NOW)
    again = office.certify(state, bundles.accept_bundle(state, enrolled(N1), NOW), NOW + DAY)
    assert again[0][2].certificate == first[0][2].certificate
    assert again[1] == ()


def test_late_in_its_life_a_new_one_is_made(office: CertificateIssuer, state: HubState) -> None:
    """Even years after it ended."""
    office.certify(state, bundles.accept_bundle(state, enrolled(N1), NOW), NOW)
    request = signed(builders.certificate_request(N1))
    taken = bundles.accept_bundle(state, [request], NOW + 900 * DAY)
    results, made = office.certify(state, taken, NOW + 900 * DAY)
    assert len(made) == 1
    assert results[0].certificate.encode() == made[0].pem


def test_a_refusal_gets_none(office: CertificateIssuer, state: HubState) -> None:
    """And says why."""
    refused = Refused(reason="revoked", problem="gone", kind="member")
    (result,), made = office.certify(state, BundleResult(verdicts=(refused,)), NOW)
    assert (result.reason, result.certificate, made) == ("revoked", "", ())
