import pytest

from edge.documents import CertificateRequest, Scope
from edge.model import Held
from edge.trust import Accepted, Known, Refused
from hub.intake import bundles
from hub.intake.bundles import DocumentBatchResult
from hub.keys.enrolment import CERTIFICATES_PER_CLIENT_MAX, IssuedCertificate
from hub.store.state import HubState
from tests.support import builders
from tests.support.builders import DAY, HUB, NOW, STRANGER, Device, empty_ledger, enrolled, signed
from tests.support.fleets import received_report

N1, N2 = Device("n1"), Device("n2")


@pytest.fixture
def state() -> HubState:
    """A hub that knows n1 and n2."""
    hub_state = HubState(hub=HUB.public, ledger=empty_ledger())
    assert (
        bundles.verify_and_apply_documents(hub_state, enrolled(N1, N2), NOW).first_refusal is None
    )
    return hub_state


def kinds(bundle: DocumentBatchResult) -> list[type]:
    """Return the verdict type of each document."""
    return [type(each) for each in bundle.verdicts]


def test_accepts_documents_in_order(state: HubState) -> None:
    documents = (signed(builders.node(N1)), signed(builders.deployment()))
    bundle = bundles.verify_and_apply_documents(state, documents, NOW)
    assert kinds(bundle) == [Accepted, Accepted]
    assert state.ledger.deployments["web"].version == 1
    assert state.cache.get(f"node/{N1.id}") is not None


def test_stops_at_the_first_refusal(state: HubState) -> None:
    forged = signed(builders.deployment("x"), STRANGER)
    documents = (signed(builders.deployment()), forged, signed(builders.node(N1)))
    bundle = bundles.verify_and_apply_documents(state, documents, NOW)
    assert kinds(bundle) == [Accepted, Refused]
    assert bundle.first_refusal is not None
    assert state.ledger.nodes == {}


def test_resubmitted_documents_are_known(state: HubState) -> None:
    """A client retries when it loses the response."""
    bundle = bundles.verify_and_apply_documents(state, enrolled(N1), NOW)
    assert kinds(bundle) == [Known, Known, Known]
    assert bundle.accepted_documents == ()


def test_rejects_a_report_in_a_bundle(state: HubState) -> None:
    refused = bundles.verify_and_apply_documents(
        state, [signed(builders.report(N1))], NOW
    ).first_refusal
    assert refused is not None
    assert refused.reason == "wrong-kind"


def held(count: int) -> list[IssuedCertificate]:
    """Return certificates of n1 for other keys."""
    return [
        IssuedCertificate(
            serial=n, subject="n1", key=f"k{n}", issued_at=NOW, not_after=NOW + DAY, pem=b""
        )
        for n in range(count)
    ]


def test_limits_the_certificates_per_device(state: HubState) -> None:
    """A stolen device key must not yield unlimited certificates."""
    state.issued["n1"] = held(CERTIFICATES_PER_CLIENT_MAX)
    request = signed(builders.certificate_request(N1))
    refused = bundles.verify_and_apply_documents(state, [request], NOW).first_refusal
    assert refused is not None
    assert (refused.reason, bundles.http_status(refused)) == ("out-of-limits", 429)
    assert state.ledger.head("certificate/n1") is None


def test_reusable_certificate_is_allowed_at_the_limit(state: HubState) -> None:
    fresh = held(CERTIFICATES_PER_CLIENT_MAX - 1)
    fresh.append(
        IssuedCertificate(
            serial=99, subject="n1", key=N1.tls.public, issued_at=NOW, not_after=NOW + DAY, pem=b""
        )
    )
    state.issued["n1"] = fresh
    request = signed(builders.certificate_request(N1))
    assert bundles.verify_and_apply_documents(state, [request], NOW).first_refusal is None


def test_only_members_and_certificate_requests_have_a_subject() -> None:
    subject = bundles.certificate_subject(builders.member(N1))
    assert subject == bundles.CertificateSubject(subject="n1", key=N1.tls.public)
    assert bundles.certificate_subject(builders.certificate_request(N1)) == subject
    assert bundles.certificate_subject(builders.deployment()) is None


@pytest.mark.parametrize(
    ("document", "traits"),
    [
        (builders.deployment(), {"affects_placement"}),
        (builders.node(N1), {"affects_placement"}),
        (builders.revocation(), {"affects_placement", "has_revocation"}),
        (builders.trusted(2), {"affects_placement", "has_trust_document"}),
        (builders.member(Device("n3")), {"has_device_enrolment"}),
        (builders.voucher("v2"), set()),
    ],
)
def test_bundle_flags_depend_on_the_document_kind(
    state: HubState, document: object, traits: set[str]
) -> None:
    bundle = bundles.verify_and_apply_documents(state, [signed(document)], NOW)
    every = (
        "has_revocation",
        "has_trust_document",
        "has_device_enrolment",
        "has_dashboard_client_grant",
    )
    assert {name for name in every if getattr(bundle, name)} == traits - {"affects_placement"}
    assert bundle.affects_placement(()) == ("affects_placement" in traits)


def test_detects_a_dashboard_certificate_request(state: HubState) -> None:
    request = CertificateRequest(
        fleet=builders.FLEET, subject="view.wall", key=N1.tls.public, serial=1
    )
    assert bundles.verify_and_apply_documents(
        state, [signed(request, builders.OPERATOR)], NOW
    ).has_dashboard_client_grant


def test_affected_nodes_include_holders_of_an_older_revision(state: HubState) -> None:
    older = Held(stream="deployment/web", version=0, digest=builders.INDEX)
    state.reports[N2.id] = received_report(N2, held=(older,))
    documents = (signed(builders.node(N1)), signed(builders.deployment()))
    bundle = bundles.verify_and_apply_documents(state, documents, NOW)
    assert bundles.affected_nodes(bundle, state) == {"n1", "n2"}


def test_affected_nodes_include_secret_recipients_and_revoked_devices(state: HubState) -> None:
    bundle = bundles.verify_and_apply_documents(
        state, [signed(builders.secret("web/token", N2))], NOW
    )
    assert bundles.affected_nodes(bundle, state) == {"n2"}
    gone = signed(builders.revocation(devices=(N1.id,)))
    assert bundles.affected_nodes(
        bundles.verify_and_apply_documents(state, [gone], NOW), state
    ) == {"n1"}


def test_recovered_documents_are_verified_separately(state: HubState) -> None:
    given = (
        signed(builders.deployment(), builders.STRANGER),
        signed(builders.report(N1)),
        signed(builders.beacon(4)),
        signed(builders.deployment()),
    )
    bundle = bundles.accept_recovered_documents(state, given, "n1", NOW)
    assert [each.document.stream for each in bundle.accepted_documents] == [
        "beacon",
        "deployment/web",
    ]
    assert bundles.unverified_document_versions(given) == {
        "deployment/web": 1,
        f"report/{N1.id}": 1,
        "beacon": 4,
    }
    assert bundles.unverified_document_versions([b"{}", b"\xff"]) == {}


def test_recovers_a_deployment_that_would_be_refused_today(state: HubState) -> None:
    """It already runs on the device, and was allowed when it was deployed."""
    scope = Scope(name="bobs", sites=("home",))
    operators = (builders.operator(), builders.operator("bob", scope=scope))
    bundles.verify_and_apply_documents(
        state, [signed(builders.trusted(2, operators=operators))], NOW
    )
    workload = builders.workload("peek", sites=("home",), network="host")
    peek = builders.deployment("peek", workloads=(workload,), scope="bobs")
    given = [signed(peek, builders.signing_key("bob"))]
    refused = bundles.verify_and_apply_documents(state, given, NOW).first_refusal
    assert refused is not None
    assert refused.reason == "out-of-scope"
    assert len(bundles.accept_recovered_documents(state, given, "n1", NOW).accepted_documents) == 1


def test_recovers_a_member_whose_voucher_has_closed() -> None:
    """Its certificate proves that it enrolled in time, but nothing about other devices."""
    restored = HubState(hub=HUB.public, ledger=empty_ledger())
    trust, voucher, *members = enrolled(N1, N2)
    given, later = (trust, voucher, *members), NOW + 30 * DAY
    bundle = bundles.accept_recovered_documents(restored, given, "n1", later)
    assert restored.ledger.names == {"n1": N1.id}
    assert [each.reason for each in bundle.all_refusals] == ["voucher-closed"]
    bundles.accept_recovered_documents(restored, members, "n2", later)
    assert restored.ledger.names == {"n1": N1.id, "n2": N2.id}


def test_recovers_a_member_whose_operator_was_removed() -> None:
    restored = HubState(hub=HUB.public, ledger=empty_ledger())
    gone = builders.operator("gone")
    chain = [
        signed(builders.trusted(operators=(builders.operator(), gone))),
        signed(builders.trusted(2)),
    ]
    bundles.verify_and_apply_documents(restored, chain, NOW)
    voucher = signed(builders.voucher(), builders.signing_key("gone"))
    member = signed(builders.member(N1))
    bundles.accept_recovered_documents(restored, (voucher, member), "n1", NOW)
    assert restored.ledger.names == {"n1": N1.id}
    refused = bundles.verify_and_apply_documents(
        restored, [signed(builders.member(N2))], NOW
    ).first_refusal
    assert refused is not None
    assert refused.reason == "voucher-closed"


@pytest.mark.parametrize(
    ("reason", "status"),
    [("malformed", 400), ("rolled-back", 409), ("conflict", 409), ("revoked", 403)],
)
def test_maps_refusals_to_http_statuses(reason: str, status: int) -> None:
    assert bundles.http_status(Refused(reason=reason, problem="")) == status
    assert bundles.http_status(None) == 200


def test_converts_verdicts_to_api_results(state: HubState) -> None:
    (verdict,) = bundles.verify_and_apply_documents(
        state, [signed(builders.deployment())], NOW
    ).verdicts
    result = bundles.to_api_result(verdict, b"pem")
    assert (result.kind, result.stream) == ("deployment", "deployment/web")
    assert (result.result, result.certificate) == ("accepted", "pem")
    refused = bundles.to_api_result(Refused(reason="expired", problem="late", kind="node"))
    assert (refused.result, refused.reason, refused.kind) == ("refused", "expired", "node")


def test_rejects_controls_for_an_aborted_revision(state: HubState) -> None:
    """Devices roll back on the abort, which a newer control would replace."""
    deployed = (builders.deployment(), builders.deployment(version=2, fallback=1))
    abort = builders.control(target=2, action="abort")
    bundles.verify_and_apply_documents(state, [signed(each) for each in (*deployed, abort)], NOW)
    resume = builders.control(version=2, target=2, action="resume")
    refused = bundles.verify_and_apply_documents(state, [signed(resume)], NOW).first_refusal
    assert refused is not None
    assert (refused.reason, bundles.http_status(refused)) == ("conflict", 409)
    again = builders.control(version=2, target=2, action="abort")
    assert bundles.verify_and_apply_documents(state, [signed(again)], NOW).first_refusal is None
    newer = builders.control(version=3, target=3)
    assert bundles.verify_and_apply_documents(state, [signed(newer)], NOW).first_refusal is None


def test_new_control_document_affects_placement(state: HubState) -> None:
    control = signed(builders.control())
    bundle = bundles.verify_and_apply_documents(
        state, [signed(builders.deployment()), control], NOW
    )
    assert bundle.affects_placement(())
    assert bundles.verify_and_apply_documents(state, [control], NOW).affects_placement(()) is False


def test_certificate_holder_can_enrol_after_its_voucher_closed() -> None:
    """The hub lost its database, or was recreated with the same root."""
    restored = HubState(hub=HUB.public, ledger=empty_ledger())
    trust, *rest = enrolled(N1)
    later = NOW + 30 * DAY
    bundles.verify_and_apply_documents(restored, [trust], later)
    for key in (N2.keys.tls, N1.keys.tls):
        bearer = bundles.CertificateSubject(subject="n1", key=key)
        bundle = bundles.verify_and_apply_documents(restored, rest, later, bearer)
        assert (bundle.first_refusal is None) == (key == N1.keys.tls)
    assert restored.ledger.names == {"n1": N1.id}


def test_certificate_does_not_authorise_other_documents() -> None:
    state = HubState(hub=HUB.public, ledger=empty_ledger())
    bundles.verify_and_apply_documents(state, enrolled(N1), NOW)
    bearer = bundles.CertificateSubject(subject="n1", key=N1.keys.tls)
    document = signed(builders.deployment(), STRANGER)
    assert (
        bundles.verify_and_apply_documents(state, [document], NOW, bearer).first_refusal is not None
    )


def test_secret_affects_placement_once_its_deployment_exists():
    secret = builders.secret("web/password", N1)
    accepted = Accepted(document=secret, digest="", envelope=b"", signers=frozenset())
    bundle = bundles.DocumentBatchResult(verdicts=(accepted,))
    assert not bundle.affects_placement({"other"})
    assert bundle.affects_placement({"web"})


def test_recovers_the_record_of_a_site(state: HubState) -> None:
    bundles.accept_recovered_documents(state, [signed(builders.site_record(4))], "n1", NOW)
    assert state.ledger.heads["record/home"].counter == (4,)
