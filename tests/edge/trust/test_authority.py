"""Valid operator keys, signature thresholds and scopes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.documents import KeySet, Scope
from edge.trust import Head, authority
from edge.trust.authority import (
    authorise_document,
    may_sign_for_scope,
    meets_signature_threshold,
    scope_covers_workload,
)
from edge.trust.rule_input import VerificationInput
from edge.trust.verdict import Refused
from tests.support import builders as a
from tests.support.verification import reason

STORE_7 = Scope(name="seven", sites=("store-7",))
TEAM_A = Scope(name="a", labels={"team": "a"})
OPS = {name: a.signing_key(name) for name in ("wide", "other", "seven", "old")}
OPERATORS = (
    a.operator("wide"),
    a.operator("other"),
    a.operator("seven", scope=STORE_7),
    a.operator("old", expires_at=a.NOW - 1),
)
names = st.sampled_from(["", "a", "b"])
labels = st.dictionaries(st.sampled_from("abc"), st.sampled_from("12"), max_size=3)
sites = st.lists(st.sampled_from(["x", "y", "z"]), unique=True, max_size=3).map(tuple)


def signed_by(
    *operators: str, threshold=1, now: float | None = a.NOW, version=1
) -> VerificationInput:
    """Return the verification input for a deployment, in a fleet with four operators."""
    trusted = a.trusted(operators=OPERATORS, operator_threshold=threshold)
    document = a.deployment("web", version)
    return VerificationInput(
        document=document,
        digest=a.digest(document),
        signers=frozenset(OPS[each].public for each in operators),
        ledger=a.ledger_of([a.signed(trusted)]),
        now=now,
    )


def reason_of(refused: Refused | None) -> str:
    """Return the reason code, "" if authorised."""
    return refused.reason if refused else ""


@given(st.sets(st.integers(0, 5)), st.integers(1, 4))
def test_a_threshold_counts_distinct_keys_of_the_set(signed, threshold):
    keys = KeySet(keys=("k0", "k1", "k1", "k2"), threshold=threshold)
    signers = frozenset(f"k{each}" for each in signed)
    assert meets_signature_threshold(keys, signers) == (len(signed & {0, 1, 2}) >= threshold)


def test_one_operator_is_enough_at_threshold_one():
    assert reason_of(authorise_document(signed_by("wide"), lambda _: True, "")) == ""


def test_rejects_no_signers_or_a_missing_trust_document():
    assert reason_of(authorise_document(signed_by(), lambda _: True, "")) == "not-authorised"
    nothing = authority.verified_signing_operators(a.empty_ledger(), frozenset({"k"}), a.NOW)
    assert isinstance(nothing, Refused)
    assert "no trust" in nothing.problem


def test_threshold_two_needs_two_operators():
    assert reason_of(authorise_document(signed_by("wide", threshold=2), lambda _: True, "")) == (
        "not-authorised"
    )
    both = signed_by("wide", "other", threshold=2)
    assert reason_of(authorise_document(both, lambda _: True, "")) == ""


def test_an_expired_key_is_named_and_does_not_count():
    refused = authorise_document(signed_by("old"), lambda _: True, "")
    assert refused is not None
    assert refused.reason == "expired"
    assert "unless this clock is wrong" in refused.problem
    assert "'old'" in refused.problem
    both = signed_by("wide", "old", threshold=2)
    assert reason_of(authorise_document(both, lambda _: True, "")) == "expired"


def test_the_time_floor_expires_keys_when_the_clock_shows_1970():
    assert reason_of(authorise_document(signed_by("old", now=0.0), lambda _: True, "")) == "expired"


def test_an_out_of_scope_signature_does_not_count():
    both = signed_by("wide", "seven", threshold=2)
    assert (
        reason_of(authorise_document(both, authority.is_fleet_wide_scope, "no")) == "out-of-scope"
    )
    both = signed_by("wide", "other", threshold=2)
    assert reason_of(authorise_document(both, authority.is_fleet_wide_scope, "no")) == ""


def test_nothing_is_authorised_while_the_newest_trust_document_is_missing():
    """An operator or hub that it removed would count again."""
    late = signed_by("wide")
    late.ledger.heads["trust"] = Head(counter=(2,), digest=a.INDEX)
    assert reason_of(authorise_document(late, lambda _: True, "")) == "not-authorised"
    hub = VerificationInput(
        document=a.beacon(),
        digest="",
        signers=frozenset({a.HUB.public}),
        ledger=late.ledger,
        now=a.NOW,
    )
    assert not authority.is_signed_by_hub(hub)
    assert reason(a.trusted(2), late.ledger) == "conflict"
    assert reason(a.trusted(3), late.ledger) == "accepted"


def test_out_of_scope_uses_the_callers_message():
    refused = authorise_document(signed_by("seven"), authority.is_fleet_wide_scope, "not yours")
    assert refused is not None
    assert refused.problem == "not yours"


def test_a_replayed_document_only_has_to_be_authentic():
    assert reason_of(authorise_document(signed_by("old", now=None), lambda _: False, "")) == ""
    assert (
        reason_of(authorise_document(signed_by(now=None), lambda _: True, "")) == "not-authorised"
    )


@given(st.sets(st.sampled_from(sorted(OPS))), st.sampled_from(sorted(OPS)))
def test_an_extra_signature_never_causes_a_rejection(operators, more):
    for threshold in (1, 2):
        few = authorise_document(
            signed_by(*operators, threshold=threshold), authority.is_fleet_wide_scope, ""
        )
        many = signed_by(*operators, more, threshold=threshold)
        if few is None:
            assert authorise_document(many, authority.is_fleet_wide_scope, "") is None


@pytest.mark.parametrize(
    ("scope", "owner", "name", "expected"),
    [
        (Scope(), None, "", True),
        (Scope(), "a", "", True),
        (Scope(), "a", "b", True),
        (TEAM_A, None, "a", True),
        (TEAM_A, "a", "a", True),
        (TEAM_A, "", "a", False),
        (TEAM_A, "b", "a", False),
        (TEAM_A, None, "", False),
        (TEAM_A, None, "b", False),
        (TEAM_A, "a", "", False),
        (TEAM_A, "b", "b", False),
    ],
)
def test_a_name_belongs_to_the_scope_that_created_it(scope, owner, name, expected):
    """The empty scope may sign as any scope; others only as themselves."""
    assert may_sign_for_scope(scope, owner, name) is expected


@given(sites, labels, sites, labels)
def test_a_covered_workload_can_run_only_on_covered_devices(
    scope_sites, scope_labels, may_sites, require
):
    scope = Scope(name="s", sites=scope_sites, labels=scope_labels)
    workload = a.workload(sites=may_sites, require=require)
    if not scope_covers_workload(scope, workload):
        return
    for site in may_sites or ("x", "y", "z"):
        assert authority.scope_covers_device(scope, site, dict(require))


def test_every_with_a_label_counts_like_require():
    assert scope_covers_workload(TEAM_A, a.workload(every="team=a"))
    assert not scope_covers_workload(TEAM_A, a.workload(every="team=b"))
    assert not scope_covers_workload(TEAM_A, a.workload(every="*"))
    both = a.workload(every="role=x", require={"team": "a"})
    assert scope_covers_workload(TEAM_A, both)


@given(names)
def test_only_the_unnamed_scope_is_fleet_wide(name):
    """`root_rules.verify_trust_document` rejects an unnamed scope with limits."""
    assert authority.is_fleet_wide_scope(Scope(name=name)) == (name == "")


def is_hub_signed(*keys, now: float | None = a.NOW, **changes) -> bool:
    """Return whether a beacon signed by ``keys`` counts as signed by the hub."""
    document = a.beacon()
    ledger = a.empty_ledger()
    if changes:
        ledger = a.ledger_of([a.signed(a.trusted(**changes))])
    signers = frozenset(key.public for key in keys)
    return authority.is_signed_by_hub(
        VerificationInput(document=document, digest="", signers=signers, ledger=ledger, now=now)
    )


def test_only_hubs_in_the_trust_document_count():
    hubs = (a.hub_site(), a.hub_site(key=a.STRANGER.public))
    assert is_hub_signed(a.HUB, hubs=hubs)
    assert not is_hub_signed(a.OPERATOR, hubs=hubs)
    assert not is_hub_signed(a.HUB, hubs=())
    assert not is_hub_signed(a.HUB)


def test_the_hub_threshold_applies_except_on_replay():
    hubs = (a.hub_site(), a.hub_site(key=a.STRANGER.public))
    assert not is_hub_signed(a.HUB, hubs=hubs, hub_threshold=2)
    assert is_hub_signed(a.HUB, a.STRANGER, hubs=hubs, hub_threshold=2)
    assert is_hub_signed(a.HUB, now=None, hubs=hubs, hub_threshold=2)
    assert not is_hub_signed(a.OPERATOR, now=None, hubs=hubs)


@pytest.mark.parametrize(
    ("site", "carried", "expected"),
    [
        ("store-7", {"team": "a"}, True),
        ("store-7", {"team": "a", "more": "x"}, True),
        ("store-8", {"team": "a"}, False),
        ("store-7", {"team": "b"}, False),
        ("store-7", {}, False),
    ],
)
def test_a_scope_covers_devices_by_site_and_labels(site, carried, expected):
    scope = Scope(name="s", sites=("store-7",), labels={"team": "a"})
    assert authority.scope_covers_device(scope, site, carried) is expected
