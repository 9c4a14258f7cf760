"""Verification of trust documents: root rotation, thresholds and plausibility."""

import pytest

from edge.documents import KeySet, Scope
from edge.trust import Known, judge
from edge.trust.versions import VERSION_JUMP_MAX
from tests.support import builders as a
from tests.support.verification import reason, record_accepted, sign_and_verify

ROOTS = [a.signing_key(f"root {i}") for i in range(4)]
STORE_7 = Scope(name="store-7", sites=("store-7",))


def keys(*who, threshold=1) -> KeySet:
    """Return a key set of signing keys."""
    return KeySet(keys=tuple(each.public for each in who), threshold=threshold)


def founded(**changes):
    """Return a ledger that accepted the first trust document."""
    return record_accepted(a.empty_ledger(), a.trusted(1, **changes))


def test_accepts_a_first_trust_document_that_matches_the_anchor():
    assert reason(a.trusted(), a.empty_ledger()) == "accepted"


def test_rejects_another_root():
    planted = a.trusted(root=keys(a.STRANGER))
    assert reason(planted, a.empty_ledger(), a.STRANGER) == "not-authorised"


def test_the_anchored_root_must_also_sign():
    assert reason(a.trusted(), a.empty_ledger(), a.STRANGER) == "not-authorised"


@pytest.mark.parametrize("signers", [(a.ROOT,), (ROOTS[0],)])
def test_root_rotation_needs_the_old_and_the_new_keys(signers):
    handed = a.trusted(2, root=keys(ROOTS[0]))
    assert reason(handed, founded(), *signers) == "not-authorised"
    assert reason(handed, founded(), a.ROOT, ROOTS[0]) == "accepted"


def test_a_replaced_root_key_no_longer_counts():
    ledger = record_accepted(founded(), a.trusted(2, root=keys(ROOTS[0])), a.ROOT, ROOTS[0])
    assert reason(a.trusted(3), ledger, a.ROOT) == "not-authorised"
    again = a.trusted(3, root=keys(ROOTS[0]))
    assert reason(again, ledger, a.ROOT) == "not-authorised"
    assert reason(again, ledger, ROOTS[0]) == "accepted"


def test_thresholds_count_distinct_keys():
    two = record_accepted(
        founded(), a.trusted(2, root=keys(*ROOTS[:3], threshold=2)), a.ROOT, *ROOTS[:2]
    )
    third = a.trusted(3, root=keys(*ROOTS[:3], threshold=2))
    assert reason(third, two, ROOTS[0], ROOTS[0]) == "not-authorised"
    assert reason(third, two, ROOTS[0], a.ROOT) == "not-authorised"
    assert reason(third, two, ROOTS[0], ROOTS[2]) == "accepted"


def test_four_root_keys_can_be_rotated_at_once():
    """The largest threshold needs eight signatures, the limit of an envelope."""
    new = [a.signing_key(f"new root {i}") for i in range(4)]
    all_four = a.trusted(2, root=keys(*ROOTS, threshold=4))
    ledger = record_accepted(founded(), all_four, a.ROOT, *ROOTS)
    handed = a.trusted(3, root=keys(*new, threshold=4))
    assert reason(handed, ledger, *ROOTS, *new) == "accepted"
    assert reason(handed, ledger, *ROOTS, *new[:3]) == "not-authorised"


def test_rejects_a_threshold_above_the_number_of_keys():
    """Root would have locked itself out."""
    greedy = a.trusted(2, root=keys(ROOTS[0], threshold=2))
    assert reason(greedy, founded(), a.ROOT, ROOTS[0]) == "not-authorised"


def test_a_key_listed_twice_does_not_meet_a_threshold():
    doubled = a.trusted(2, root=keys(ROOTS[0], ROOTS[0], threshold=2))
    assert reason(doubled, founded(), a.ROOT, ROOTS[0]) == "not-authorised"


@pytest.mark.parametrize(
    "changes",
    [
        {"operators": (a.operator(), a.operator(name="again"))},
        {"operators": (a.operator(key=a.HUB.public),)},
        {"operators": (a.operator(key=a.ROOT.public),)},
        {"hubs": (a.hub_site(), a.hub_site())},
        {"hubs": (a.hub_site(key=a.ROOT.public),)},
    ],
)
def test_rejects_a_key_with_two_roles(changes):
    """A hub whose key is also an operator's could sign deployments."""
    if "operators" in changes and len(changes["operators"]) > 1:
        twin = a.operator(name="again", key=a.OPERATOR.public)
        changes = {"operators": (a.operator(), twin)}
    assert reason(a.trusted(2, **changes), founded()) == "malformed"


@pytest.mark.parametrize(
    "scopes",
    [
        (Scope(sites=("store-7",)),),
        (Scope(labels={"team": "a"}),),
        (STORE_7, Scope(name="store-7", sites=("store-8",))),
        (STORE_7, Scope(name="store-7")),
        (Scope(name="x", labels={"fact.arch": "arm64"}),),
        (Scope(name="x", labels={"a b": "c"}),),
    ],
)
def test_rejects_unnamed_conflicting_or_invalid_scopes(scopes):
    operators = tuple(a.operator(f"o{i}", scope=s) for i, s in enumerate(scopes))
    assert reason(a.trusted(2, operators=operators), founded()) == "malformed"


def test_operators_may_share_a_scope():
    team = tuple(a.operator(f"o{i}", scope=STORE_7) for i in range(2))
    assert reason(a.trusted(2, operators=team), founded()) == "accepted"


def test_the_generation_never_decreases():
    """An older one would let an old hub in again."""
    ledger = founded(generation=5)
    assert reason(a.trusted(2, generation=4), ledger) == "rolled-back"
    assert reason(a.trusted(2, generation=5), ledger) == "accepted"


@pytest.mark.parametrize("held", [1, 7])
def test_rejects_a_generation_jump(held):
    leap = held + VERSION_JUMP_MAX + 1
    assert reason(a.trusted(2, generation=leap), founded(generation=held)) == "counter-jump"
    assert reason(a.trusted(generation=VERSION_JUMP_MAX + 1), a.empty_ledger()) == "counter-jump"


def test_rejects_a_document_dated_after_all_its_operators_expire():
    """It would raise the time floor so far that no operator could sign."""
    in_2100 = a.trusted(2, issued_at=4.1e9)
    assert reason(in_2100, founded(), now=4.1e9) == "expired"
    device = record_accepted(a.empty_ledger(me="d-1"), a.trusted())
    assert reason(in_2100, device, now=0.0) == "expired"


def test_root_can_remove_all_operators_and_add_them_again():
    ledger = record_accepted(founded(), a.trusted(2, operators=()))
    assert reason(a.deployment(), ledger) == "not-authorised"
    assert reason(a.trusted(3), ledger) == "accepted"


def test_rejects_an_older_trust_document():
    ledger = record_accepted(founded(), a.trusted(3, operators=()))
    assert reason(a.trusted(2), ledger) == "rolled-back"
    assert reason(a.trusted(3), ledger) == "conflict"


def test_the_current_trust_document_is_known():
    """Retained messages arrive at every connection."""
    assert judge(a.signed(a.trusted()), founded(), a.NOW) is not None
    assert reason(a.trusted(), founded()) == "known"
    assert isinstance(sign_and_verify(a.trusted(), founded()), Known)
