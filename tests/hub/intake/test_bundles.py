import pytest

from edge.documents import CertificateRequest, Scope
from edge.model import Held
from edge.trust import Accepted, Known, Refused
from hub.intake import bundles
from hub.intake.bundles import BundleResult
from hub.keys.enrolment import CERTIFICATES_MAX, IssuedCertificate
from hub.store.state import HubState
from tests.support import builders
from tests.support.builders import DAY, HUB, NOW, STRANGER, Device, empty_ledger, enrolled, signed
from tests.support.fleets import heard

N1, N2 = Device("n1"), Device("n2")


@pytest.fixture
def state() -> HubState:
    """A hub that knows n1 and n2."""
    made = HubState(hub=HUB.public, ledger=empty_ledger())
    assert bundles.accept_bundle(made, enrolled(N1, N2), NOW).refused is None
    return made


def kinds(taken: BundleResult) -> list[type]:
    """What became of each document."""
    return [type(each) for each in taken.verdicts]


def test_documents_are_believed_in_their_order(state: HubState) -> None:
    """A later one may depend on an earlier one."""
    documents = (signed(builders.node(N1)), signed(builders.deployment()))
    taken = bundles.accept_bundle(state, documents, NOW)
    assert kinds(taken) == [Accepted, Accepted]
    assert state.ledger.deployments["web"].version == 1
    assert state.cache.get(f"node/{N1.id}") is not None


def test_it_stops_at_the_first_refusal(state: HubState) -> None:
    """What came before counts, what comes after was not looked at."""
    forged = signed(builders.deployment("x"), STRANGER)
    documents = (signed(builders.deployment()), forged, signed(builders.node(N1)))
    taken = bundles.accept_bundle(state, documents, NOW)
    assert kinds(taken) == [Accepted, Refused]
    assert taken.refused is not None
    assert state.ledger.nodes == {}


def test_handing_in_the_same_again_is_fine(state: HubState) -> None:
    """An answer that got lost is asked for again."""
    taken = bundles.accept_bundle(state, enrolled(N1), NOW)
    assert kinds(taken) == [Known, Known, Known]
    assert taken.accepted == ()


def test_a_report_counts_on_its_topic_only(state: HubState) -> None:
    """Over HTTPS nobody says whose connection it came by."""
    refused = bundles.accept_bundle(state, [signed(builders.report(N1))], NOW).refused
    assert refused is not None
    assert refused.reason == "wrong-kind"


def held(count: int) -> list[IssuedCertificate]:
    """So many certificates of n1, for other keys."""
    return [
        IssuedCertificate(
            serial=n, subject="n1", key=f"k{n}", issued_at=NOW, not_after=NOW + DAY, pem=b""
        )
        for n in range(count)
    ]


def test_nobody_gets_more_certificates_than_the_list_can_bear(state: HubState) -> None:
    """A stolen device key cannot mint without end."""
    state.issued["n1"] = held(CERTIFICATES_MAX)
    request = signed(builders.certificate_request(N1))
    refused = bundles.accept_bundle(state, [request], NOW).refused
    assert refused is not None
    assert (refused.reason, bundles.http_status(refused)) == ("out-of-limits", 429)
    assert state.ledger.head("certificate/n1") is None


def test_a_certificate_that_is_there_is_not_refused(state: HubState) -> None:
    """The limit is on new ones."""
    fresh = held(CERTIFICATES_MAX - 1)
    fresh.append(
        IssuedCertificate(
            serial=99, subject="n1", key=N1.tls.public, issued_at=NOW, not_after=NOW + DAY, pem=b""
        )
    )
    state.issued["n1"] = fresh
    request = signed(builders.certificate_request(N1))
    assert bundles.accept_bundle(state, [request], NOW).refused is None


def test_members_and_requests_get_certificates() -> None:
    """For the TLS key they name; nothing else does."""
    wants = bundles.certificate_subject(builders.member(N1))
    assert wants == bundles.CertificateSubject(subject="n1", key=N1.tls.public)
    assert bundles.certificate_subject(builders.certificate_request(N1)) == wants
    assert bundles.certificate_subject(builders.deployment()) is None


@pytest.mark.parametrize(
    ("document", "traits"),
    [
        (builders.deployment(), {"affects_placement"}),
        (builders.node(N1), {"affects_placement"}),
        (builders.revocation(), {"affects_placement", "has_revocation"}),
        (builders.trusted(2), {"affects_placement", "has_trust"}),
        (builders.member(Device("n3")), {"has_member"}),
        (builders.voucher("v2"), set()),
    ],
)
def test_what_follows_depends_on_the_kind(
    state: HubState, document: object, traits: set[str]
) -> None:
    """Places, the broker's door, the whole fleet."""
    taken = bundles.accept_bundle(state, [signed(document)], NOW)
    every = ("affects_placement", "has_revocation", "has_trust", "has_member", "has_viewer")
    assert {name for name in every if getattr(taken, name)} == traits


def test_a_dashboard_is_let_in(state: HubState) -> None:
    """An operator signs for it; the broker's list of dashboards changes."""
    request = CertificateRequest(
        fleet=builders.FLEET, subject="view.wall", key=N1.tls.public, serial=1
    )
    assert bundles.accept_bundle(state, [signed(request, builders.OPERATOR)], NOW).has_viewer


def test_who_is_touched_is_told(state: HubState) -> None:
    """The device itself; for a deployment whoever holds an older one."""
    older = Held(stream="deployment/web", version=0, digest=builders.INDEX)
    state.reports[N2.id] = heard(N2, held=(older,))
    documents = (signed(builders.node(N1)), signed(builders.deployment()))
    taken = bundles.accept_bundle(state, documents, NOW)
    assert bundles.affected_nodes(taken, state) == {"n1", "n2"}


def test_the_recipient_of_a_secret_is_told(state: HubState) -> None:
    """And everyone who was revoked."""
    taken = bundles.accept_bundle(state, [signed(builders.secret("web/token", N2))], NOW)
    assert bundles.affected_nodes(taken, state) == {"n2"}
    gone = signed(builders.revocation(devices=(N1.id,)))
    assert bundles.affected_nodes(bundles.accept_bundle(state, [gone], NOW), state) == {"n1"}


def test_what_is_handed_in_is_judged_one_by_one(state: HubState) -> None:
    """A refusal in the middle costs only itself; a report is not for this way."""
    given = (
        signed(builders.deployment(), builders.STRANGER),
        signed(builders.report(N1)),
        signed(builders.beacon(4)),
        signed(builders.deployment()),
    )
    taken = bundles.accept_recovered(state, given, "n1", NOW)
    assert [each.document.stream for each in taken.accepted] == ["beacon", "deployment/web"]
    assert bundles.claimed_versions(given) == {
        "deployment/web": 1,
        f"report/{N1.id}": 1,
        "beacon": 4,
    }
    assert bundles.claimed_versions([b"{}", b"\xff"]) == {}


def test_a_restored_hub_takes_back_what_is_refused_today(state: HubState) -> None:
    """It runs on the device that hands it in, and was allowed when it came."""
    scope = Scope(name="bobs", sites=("home",))
    operators = (builders.operator(), builders.operator("bob", scope=scope))
    bundles.accept_bundle(state, [signed(builders.trusted(2, operators=operators))], NOW)
    workload = builders.workload("peek", sites=("home",), network="host")
    peek = builders.deployment("peek", workloads=(workload,), scope="bobs")
    given = [signed(peek, builders.signing_key("bob"))]
    refused = bundles.accept_bundle(state, given, NOW).refused
    assert refused is not None
    assert refused.reason == "out-of-scope"
    assert len(bundles.accept_recovered(state, given, "n1", NOW).accepted) == 1


def test_a_forgotten_device_is_a_member_though_its_token_has_closed() -> None:
    """Its certificate says that it joined in time; of others it says nothing."""
    forgetful = HubState(hub=HUB.public, ledger=empty_ledger())
    trust, voucher, *members = enrolled(N1, N2)
    given, later = (trust, voucher, *members), NOW + 30 * DAY
    taken = bundles.accept_recovered(forgetful, given, "n1", later)
    assert forgetful.ledger.names == {"n1": N1.id}
    assert [each.reason for each in taken.all_refused] == ["voucher-closed"]
    bundles.accept_recovered(forgetful, members, "n2", later)
    assert forgetful.ledger.names == {"n1": N1.id, "n2": N2.id}


def test_a_forgotten_device_is_a_member_though_its_operator_is_none() -> None:
    """Root removed who made its token; the token lets nobody new in."""
    forgetful = HubState(hub=HUB.public, ledger=empty_ledger())
    gone = builders.operator("gone")
    chain = [
        signed(builders.trusted(operators=(builders.operator(), gone))),
        signed(builders.trusted(2)),
    ]
    bundles.accept_bundle(forgetful, chain, NOW)
    voucher = signed(builders.voucher(), builders.signing_key("gone"))
    member = signed(builders.member(N1))
    bundles.accept_recovered(forgetful, (voucher, member), "n1", NOW)
    assert forgetful.ledger.names == {"n1": N1.id}
    refused = bundles.accept_bundle(forgetful, [signed(builders.member(N2))], NOW).refused
    assert refused is not None
    assert refused.reason == "voucher-closed"


@pytest.mark.parametrize(
    ("reason", "status"),
    [("malformed", 400), ("rolled-back", 409), ("conflict", 409), ("revoked", 403)],
)
def test_a_refusal_has_a_status(reason: str, status: int) -> None:
    """The exit code of `edgectl` follows from it."""
    assert bundles.http_status(Refused(reason=reason, problem="")) == status
    assert bundles.http_status(None) == 200


def test_a_result_says_what_became_of_a_document(state: HubState) -> None:
    """With the certificate, where there is one."""
    (verdict,) = bundles.accept_bundle(state, [signed(builders.deployment())], NOW).verdicts
    result = bundles.to_api_result(verdict, b"pem")
    assert (result.kind, result.stream) == ("deployment", "deployment/web")
    assert (result.result, result.certificate) == ("accepted", "pem")
    refused = bundles.to_api_result(Refused(reason="expired", problem="late", kind="node"))
    assert (refused.result, refused.reason, refused.kind) == ("refused", "expired", "node")


def test_nothing_is_said_of_what_was_aborted(state: HubState) -> None:
    """Devices go back by the abort; a newer word would take it from them."""
    deployed = (builders.deployment(), builders.deployment(version=2, fallback=1))
    abort = builders.control(target=2, action="abort")
    bundles.accept_bundle(state, [signed(each) for each in (*deployed, abort)], NOW)
    resume = builders.control(version=2, target=2, action="resume")
    refused = bundles.accept_bundle(state, [signed(resume)], NOW).refused
    assert refused is not None
    assert (refused.reason, bundles.http_status(refused)) == ("conflict", 409)
    again = builders.control(version=2, target=2, action="abort")
    assert bundles.accept_bundle(state, [signed(again)], NOW).refused is None
    newer = builders.control(version=3, target=3)
    assert bundles.accept_bundle(state, [signed(newer)], NOW).refused is None


def test_a_word_on_a_rollout_is_decided_upon_at_once(state: HubState) -> None:
    """Whoever pauses it wants it paused."""
    word = signed(builders.control())
    taken = bundles.accept_bundle(state, [signed(builders.deployment()), word], NOW)
    assert taken.affects_placement
    assert bundles.accept_bundle(state, [word], NOW).affects_placement is False


def test_who_shows_a_certificate_is_a_member_though_its_token_has_closed() -> None:
    """The hub lost its memory, or was begun anew with the same root."""
    forgetful = HubState(hub=HUB.public, ledger=empty_ledger())
    trust, *rest = enrolled(N1)
    later = NOW + 30 * DAY
    bundles.accept_bundle(forgetful, [trust], later)
    for key in (N2.keys.tls, N1.keys.tls):
        bearer = bundles.CertificateSubject(subject="n1", key=key)
        taken = bundles.accept_bundle(forgetful, rest, later, bearer)
        assert (taken.refused is None) == (key == N1.keys.tls)
    assert forgetful.ledger.names == {"n1": N1.id}


def test_a_certificate_brings_in_nothing_else() -> None:
    """No deployment of an operator whom root removed."""
    state = HubState(hub=HUB.public, ledger=empty_ledger())
    bundles.accept_bundle(state, enrolled(N1), NOW)
    bearer = bundles.CertificateSubject(subject="n1", key=N1.keys.tls)
    document = signed(builders.deployment(), STRANGER)
    assert bundles.accept_bundle(state, [document], NOW, bearer).refused is not None
