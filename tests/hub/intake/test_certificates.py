from pathlib import Path

import pytest

from edge.trust import Refused
from hub.intake import bundles
from hub.intake.bundles import DocumentBatchResult
from hub.intake.certificates import CertificateIssuer
from hub.store.state import HubState
from tests.support import builders, offline_hub
from tests.support.builders import DAY, HUB, NOW, Device, empty_ledger, enrolled, signed

N1 = Device("n1")


@pytest.fixture
def issuer(tmp_path: Path) -> CertificateIssuer:
    """A CA that issues for ninety days."""
    return CertificateIssuer(identity=offline_hub.init_hub(tmp_path), lifetime=90 * DAY)


@pytest.fixture
def state() -> HubState:
    """The state of a hub without devices."""
    return HubState(hub=HUB.public, ledger=empty_ledger())


def test_new_member_gets_a_certificate(issuer: CertificateIssuer, state: HubState) -> None:
    bundle = bundles.verify_and_apply_documents(state, enrolled(N1), NOW)
    results, issued = issuer.issue_requested_certificates(state, bundle, NOW)
    assert [bool(each.certificate) for each in results] == [False, False, True]
    assert results[2].certificate.encode() == issued[0].pem
    assert state.issued["n1"] == [*issued]


def test_retry_returns_the_same_certificate(issuer: CertificateIssuer, state: HubState) -> None:
    first = issuer.issue_requested_certificates(
        state, bundles.verify_and_apply_documents(state, enrolled(N1), NOW), NOW
    )
    again = issuer.issue_requested_certificates(
        state, bundles.verify_and_apply_documents(state, enrolled(N1), NOW), NOW + DAY
    )
    assert again[0][2].certificate == first[0][2].certificate
    assert again[1] == ()


def test_expired_certificate_is_replaced(issuer: CertificateIssuer, state: HubState) -> None:
    issuer.issue_requested_certificates(
        state, bundles.verify_and_apply_documents(state, enrolled(N1), NOW), NOW
    )
    request = signed(builders.certificate_request(N1))
    bundle = bundles.verify_and_apply_documents(state, [request], NOW + 900 * DAY)
    results, issued = issuer.issue_requested_certificates(state, bundle, NOW + 900 * DAY)
    assert len(issued) == 1
    assert results[0].certificate.encode() == issued[0].pem


def test_refused_document_gets_no_certificate(issuer: CertificateIssuer, state: HubState) -> None:
    refused = Refused(reason="revoked", problem="gone", kind="member")
    (result,), issued = issuer.issue_requested_certificates(
        state, DocumentBatchResult(verdicts=(refused,)), NOW
    )
    assert (result.reason, result.certificate, issued) == ("revoked", "", ())
