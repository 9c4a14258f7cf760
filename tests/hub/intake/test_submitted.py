import pytest

from edge.documents import CertificateRequest, Scope
from edge.model import Held
from edge.trust import Accepted, Known, Refused
from hub.intake import submitted
from hub.intake.submitted import Taken
from hub.keys.enrolment import CERTIFICATES_MAX, Issued
from hub.store.state import State
from tests.support import builders
from tests.support.builders import (
    DAY,
    HUB,
    NOW,
    STRANGER,
    Device,
    empty_ledger,
    enrolled,
    signed,
)
from tests.support.fleets import heard

N1, N2 = Device("n1"), Device("n2")


@pytest.fixture
def state() -> State:
    """A hub that knows n1 and n2."""
    made = State(hub=HUB.public, ledger=empty_ledger())
    assert submitted.take(made, enrolled(N1, N2), NOW).refused is None
    return made


def kinds(taken: Taken) -> list[type]:
    """What became of each document."""
    return [type(each) for each in taken.verdicts]


def test_documents_are_believed_in_their_order(state: State) -> None:
    """A later one may depend on an earlier one."""
    documents = (signed(builders.node(N1)), signed(builders.deployment()))
    taken = submitted.take(state, documents, NOW)
    assert kinds(taken) == [Accepted, Accepted]
    assert state.ledger.deployments["web"].version == 1
    assert state.shelf.get(f"node/{N1.id}") is not None


def test_it_stops_at_the_first_refusal(state: State) -> None:
    """What came before counts, what comes after was not looked at."""
    forged = signed(builders.deployment("x"), STRANGER)
    documents = (signed(builders.deployment()), forged, signed(builders.node(N1)))
    taken = submitted.take(state, documents, NOW)
    assert kinds(taken) == [Accepted, Refused]
    assert taken.refused is not None
    assert state.ledger.nodes == {}


def test_handing_in_the_same_again_is_fine(state: State) -> None:
    """An answer that got lost is asked for again."""
    taken = submitted.take(state, enrolled(N1), NOW)
    assert kinds(taken) == [Known, Known, Known]
    assert taken.accepted == ()


def test_a_report_counts_on_its_topic_only(state: State) -> None:
    """Over HTTPS nobody says whose connection it came by."""
    refused = submitted.take(state, [signed(builders.report(N1))], NOW).refused
    assert refused is not None
    assert refused.reason == "wrong-kind"


def held(count: int) -> list[Issued]:
    """So many certificates of n1, for other keys."""
    return [
        Issued(
            serial=n,
            subject="n1",
            key=f"k{n}",
            issued_at=NOW,
            not_after=NOW + DAY,
            pem=b"",
        )
        for n in range(count)
    ]


def test_nobody_gets_more_certificates_than_the_list_can_bear(state: State) -> None:
    """A stolen device key cannot mint without end."""
    state.issued["n1"] = held(CERTIFICATES_MAX)
    request = signed(builders.certificate_request(N1))
    refused = submitted.take(state, [request], NOW).refused
    assert refused is not None
    assert (refused.reason, submitted.status(refused)) == ("out-of-limits", 429)
    assert state.ledger.head("certificate/n1") is None


def test_a_certificate_that_is_there_is_not_refused(state: State) -> None:
    """The limit is on new ones."""
    fresh = held(CERTIFICATES_MAX - 1)
    fresh.append(
        Issued(
            serial=99,
            subject="n1",
            key=N1.tls.public,
            issued_at=NOW,
            not_after=NOW + DAY,
            pem=b"",
        )
    )
    state.issued["n1"] = fresh
    request = signed(builders.certificate_request(N1))
    assert submitted.take(state, [request], NOW).refused is None


def test_members_and_requests_get_certificates() -> None:
    """For the TLS key they name; nothing else does."""
    wants = submitted.certified(builders.member(N1))
    assert wants == submitted.Certified(subject="n1", key=N1.tls.public)
    assert submitted.certified(builders.certificate_request(N1)) == wants
    assert submitted.certified(builders.deployment()) is None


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
    state: State, document: object, traits: set[str]
) -> None:
    """Places, the broker's door, the whole fleet."""
    taken = submitted.take(state, [signed(document)], NOW)
    every = ("affects_placement", "has_revocation", "has_trust", "has_member", "has_viewer")
    assert {name for name in every if getattr(taken, name)} == traits


def test_a_dashboard_is_let_in(state: State) -> None:
    """An operator signs for it; the broker's list of dashboards changes."""
    request = CertificateRequest(
        fleet=builders.FLEET, subject="view.wall", key=N1.tls.public, serial=1
    )
    assert submitted.take(state, [signed(request, builders.OPERATOR)], NOW).is_viewing


def test_who_is_touched_is_told(state: State) -> None:
    """The device itself; for a deployment whoever holds an older one."""
    older = Held(stream="deployment/web", version=0, digest=builders.INDEX)
    state.heard[N2.id] = heard(N2, held=(older,))
    documents = (
        signed(builders.node(N1)),
        signed(builders.deployment()),
    )
    taken = submitted.take(state, documents, NOW)
    assert submitted.touched(taken, state) == {"n1", "n2"}


def test_the_recipient_of_a_secret_is_told(state: State) -> None:
    """And everyone who was revoked."""
    taken = submitted.take(state, [signed(builders.secret("web/token", N2))], NOW)
    assert submitted.touched(taken, state) == {"n2"}
    gone = signed(builders.revocation(devices=(N1.id,)))
    assert submitted.touched(submitted.take(state, [gone], NOW), state) == {"n1"}


def test_what_is_handed_in_is_judged_one_by_one(state: State) -> None:
    """A refusal in the middle costs only itself; a report is not for this way."""
    given = (
        signed(builders.deployment(), builders.STRANGER),
        signed(builders.report(N1)),
        signed(builders.beacon(4)),
        signed(builders.deployment()),
    )
    taken = submitted.take_back(state, given, "n1", NOW)
    assert [each.document.stream for each in taken.accepted] == [
        "beacon",
        "deployment/web",
    ]
    assert submitted.numbers(given) == {
        "deployment/web": 1,
        f"report/{N1.id}": 1,
        "beacon": 4,
    }
    assert submitted.numbers([b"{}", b"\xff"]) == {}


def test_a_restored_hub_takes_back_what_is_refused_today(state: State) -> None:
    """It runs on the device that hands it in, and was allowed when it came."""
    scope = Scope(name="bobs", sites=("home",))
    operators = (builders.operator(), builders.operator("bob", scope=scope))
    submitted.take(state, [signed(builders.trusted(2, operators=operators))], NOW)
    workload = builders.workload("peek", sites=("home",), network="host")
    peek = builders.deployment("peek", workloads=(workload,), scope="bobs")
    given = [signed(peek, builders.signing_key("bob"))]
    refused = submitted.take(state, given, NOW).refused
    assert refused is not None
    assert refused.reason == "out-of-scope"
    assert len(submitted.take_back(state, given, "n1", NOW).accepted) == 1


def test_a_forgotten_device_is_a_member_though_its_token_has_closed() -> None:
    """Its certificate says that it joined in time; of others it says nothing."""
    forgetful = State(hub=HUB.public, ledger=empty_ledger())
    trust, voucher, *members = enrolled(N1, N2)
    given, later = (trust, voucher, *members), NOW + 30 * DAY
    taken = submitted.take_back(forgetful, given, "n1", later)
    assert forgetful.ledger.names == {"n1": N1.id}
    assert [each.reason for each in taken.all_refused] == ["voucher-closed"]
    submitted.take_back(forgetful, members, "n2", later)
    assert forgetful.ledger.names == {"n1": N1.id, "n2": N2.id}


def test_a_forgotten_device_is_a_member_though_its_operator_is_none() -> None:
    """Root removed who made its token; the token lets nobody new in."""
    forgetful = State(hub=HUB.public, ledger=empty_ledger())
    gone = builders.operator("gone")
    chain = [
        signed(builders.trusted(operators=(builders.operator(), gone))),
        signed(builders.trusted(2)),
    ]
    submitted.take(forgetful, chain, NOW)
    voucher = signed(builders.voucher(), builders.signing_key("gone"))
    member = signed(builders.member(N1))
    submitted.take_back(forgetful, (voucher, member), "n1", NOW)
    assert forgetful.ledger.names == {"n1": N1.id}
    refused = submitted.take(forgetful, [signed(builders.member(N2))], NOW).refused
    assert refused is not None
    assert refused.reason == "voucher-closed"


@pytest.mark.parametrize(
    ("reason", "status"),
    [("malformed", 400), ("rolled-back", 409), ("conflict", 409), ("revoked", 403)],
)
def test_a_refusal_has_a_status(reason: str, status: int) -> None:
    """The exit code of `edgectl` follows from it."""
    assert submitted.status(Refused(reason=reason, problem="")) == status
    assert submitted.status(None) == 200


def test_a_result_says_what_became_of_a_document(state: State) -> None:
    """With the certificate, where there is one."""
    (verdict,) = submitted.take(state, [signed(builders.deployment())], NOW).verdicts
    result = submitted.result(verdict, b"pem")
    assert (result.kind, result.stream) == ("deployment", "deployment/web")
    assert (result.result, result.certificate) == ("accepted", "pem")
    refused = submitted.result(Refused(reason="expired", problem="late", kind="node"))
    assert (refused.result, refused.reason, refused.kind) == (
        "refused",
        "expired",
        "node",
    )


def test_nothing_is_said_of_what_was_aborted(state: State) -> None:
    """Devices go back by the abort; a newer word would take it from them."""
    deployed = (builders.deployment(), builders.deployment(version=2, fallback=1))
    abort = builders.control(target=2, action="abort")
    submitted.take(state, [signed(each) for each in (*deployed, abort)], NOW)
    resume = builders.control(version=2, target=2, action="resume")
    refused = submitted.take(state, [signed(resume)], NOW).refused
    assert refused is not None
    assert (refused.reason, submitted.status(refused)) == ("conflict", 409)
    again = builders.control(version=2, target=2, action="abort")
    assert submitted.take(state, [signed(again)], NOW).refused is None
    newer = builders.control(version=3, target=3)
    assert submitted.take(state, [signed(newer)], NOW).refused is None


def test_a_word_on_a_rollout_is_decided_upon_at_once(state: State) -> None:
    """Whoever pauses it wants it paused."""
    word = signed(builders.control())
    taken = submitted.take(state, [signed(builders.deployment()), word], NOW)
    assert taken.is_moving
    assert submitted.take(state, [word], NOW).is_moving is False


def test_who_shows_a_certificate_is_a_member_though_its_token_has_closed() -> None:
    """The hub lost its memory, or was begun anew with the same root."""
    forgetful = State(hub=HUB.public, ledger=empty_ledger())
    trust, *rest = enrolled(N1)
    later = NOW + 30 * DAY
    submitted.take(forgetful, [trust], later)
    for key in (N2.keys.tls, N1.keys.tls):
        bearer = submitted.Certified(subject="n1", key=key)
        taken = submitted.take(forgetful, rest, later, bearer)
        assert (taken.refused is None) == (key == N1.keys.tls)
    assert forgetful.ledger.names == {"n1": N1.id}


def test_a_certificate_brings_in_nothing_else() -> None:
    """No deployment of an operator whom root removed."""
    state = State(hub=HUB.public, ledger=empty_ledger())
    submitted.take(state, enrolled(N1), NOW)
    bearer = submitted.Certified(subject="n1", key=N1.keys.tls)
    document = signed(builders.deployment(), STRANGER)
    assert submitted.take(state, [document], NOW, bearer).refused is not None
