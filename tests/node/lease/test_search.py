"""No order of a small scenario's events and messages lets two copies hold a lease.

Device ``a`` holds a lease of 4 s at instant 0. An extension lasts 61.5 s, or 16.5 s if limited.
"""

import pytest

from node.failover import restarts
from node.failover.barrier import SwitchBarrier
from node.lease.manager import LeaseManager
from node.lease.protocol import Voter
from tests.node.lease.search import Action, Event, Scenario, Search, VoterList

pytestmark = pytest.mark.slow


def may(devices: str, action: Action, *instants: int) -> tuple[Event, ...]:
    """Let each of the devices take an action once, at any of the instants."""
    return tuple(Event(device, action, instants) for device in devices)


def lists(*members: str) -> tuple[VoterList, ...]:
    return tuple(VoterList(version, each) for version, each in enumerate(members, start=1))


def replacement(before: str, after: str, *instants: int) -> Scenario:
    """Swap voters that are off for new ones in one list, as `edgectl node replace` does."""
    old = "".join(sorted(set(before) - set(after)))
    events = EXTENSION + may(old, "power-off", 1) + may(after, "adopt", 1)
    swapped = VoterList(1 + 2 * len(old), after, confirmed_off=old)
    return Scenario(events + may(after[-1], "request", *instants), (*lists(before), swapped))


def limited(events: tuple[Event, ...], **options) -> Scenario:
    """Begin after the agreement on the extension limit, unless the options prevent that."""
    defaults = {"quick": "abc", "has_agreed": True, "has_long_delays": False}
    return Scenario(events, **defaults | options)


EXTENSION = may("a", "extend", 1)
TAKEOVER = may("b", "request", 6)
FENCES = may("bc", "fence", 1, 5)
RESTORED_MAJORITY = EXTENSION + may("bc", "restore", 1) + TAKEOVER
EARLY_TAKEOVER = may("b", "request", 17, 18)
LATE_TAKEOVER = may("b", "request", 18, 63)
RESTORES = may("bc", "restore", 1)

QUICK = {
    "limited": limited(EXTENSION + RESTORES + EARLY_TAKEOVER),
    "limited-holder-rolls-back": limited(
        may("a", "rollback", 0) + EXTENSION + RESTORES + EARLY_TAKEOVER
    ),
    "reboots": Scenario(may("bc", "reboot", 1) + may("b", "request", 1, 5)),
    "restored-majority": Scenario(RESTORED_MAJORITY, has_long_delays=False),
    "restored-only-voter": Scenario(
        EXTENSION + may("b", "restore", 1) + TAKEOVER,
        lists("b"),
        has_delayed_replies=True,
        has_long_delays=False,
    ),
    "added-voters": Scenario(
        may("abbc", "adopt", 1) + EXTENSION + TAKEOVER, lists("a", "ab", "abc")
    ),
    "late-list": Scenario(
        may("b", "adopt", 1)
        + may("a", "request", 69)
        + may("a", "extend", 70)
        + may("ab", "adopt", 70)
        + may("b", "request", 75),
        lists("a", "ab", "b"),
    ),
    "late-list-and-missed-list": Scenario(
        may("b", "adopt", 1)
        + may("a", "request", 69)
        + may("a", "extend", 70)
        + may("ac", "adopt", 70)
        + may("c", "request", 75, 132),
        lists("a", "ab", "abc"),
    ),
    "removed-voter-misses-the-list": Scenario(
        may("ab", "adopt", 1)
        + may("a", "extend", 2)
        + may("b", "damage", 2)
        + may("c", "request", 7),
        lists("abc", "ab"),
        has_long_delays=False,
    ),
    "replaced-only-voter": replacement("b", "c", 1, 6, 62, 63),
    "switch": Scenario(may("a", "request", 2, 5) + FENCES),
    "switch-after-reboots": Scenario(may("bc", "reboot", 1) + FENCES),
}
LONG = {
    "extension-before-the-agreement": limited(
        EXTENSION
        + RESTORES
        + may("abc", "agree", 2)
        + may("bb", "agree", 3, 65)
        + may("b", "reboot", 4, 66)
        + may("b", "request", 21, 83),
        has_agreed=False,
    ),
    "limited-with-delays": limited(
        EXTENSION + may("b", "restore", 1) + may("b", "request", 18), has_long_delays=True
    ),
    "limited-and-damaged": limited(
        EXTENSION + may("b", "restore", 1) + may("c", "damage", 1) + EARLY_TAKEOVER
    ),
    "limited-and-restarted": limited(EXTENSION + RESTORES + may("b", "restart", 2) + LATE_TAKEOVER),
    "limited-switch": limited(EXTENSION + RESTORES + may("bc", "fence", 17, 18)),
    **{
        f"limited-{names}-roll-back": limited(
            may(names, "rollback", 0) + EXTENSION + RESTORES + EARLY_TAKEOVER
        )
        for names in ("ab", "ac", "bc")
    },
    "limited-all-roll-back": limited(
        may("abc", "rollback", 0)
        + EXTENSION
        + may("b", "restore", 1)
        + may("c", "reboot", 1)
        + LATE_TAKEOVER
    ),
    "limited-all-roll-back-and-return": limited(
        may("abc", "rollback", 0)
        + EXTENSION
        + may("bc", "upgrade", 2)
        + may("bc", "reboot", 3)
        + may("b", "request", 20, 65)
    ),
    **{
        f"limit-with-old-{name}": limited(EXTENSION + RESTORES + LATE_TAKEOVER, old=name)
        for name in "abc"
    },
    "limit-with-a-slow-holder": limited(EXTENSION + RESTORES + LATE_TAKEOVER, quick="bc"),
    "limited-holder-is-removed": limited(
        EXTENSION + RESTORES + may("bc", "adopt", 1) + LATE_TAKEOVER, lists=lists("abc", "bc")
    ),
    "switch-and-takeover": Scenario(may("ab", "request", 5) + FENCES),
    "switch-and-restarts": Scenario(may("bc", "restart", 1, 5) + may("a", "request", 5) + FENCES),
    "switch-and-restored-majority": Scenario(
        EXTENSION + may("bc", "restore", 1) + may("bc", "fence", 6, 63), has_long_delays=False
    ),
    "switch-and-added-voters": Scenario(
        may("abbc", "adopt", 1) + EXTENSION + may("bc", "fence", 6, 70), lists("a", "ab", "abc")
    ),
    "restored-majority-with-delays": Scenario(RESTORED_MAJORITY),
    "three-contenders": Scenario(may("a", "request", 2) + may("bc", "request", 4)),
    "release": Scenario(
        may("a", "release", 1) + may("a", "request", 2) + may("b", "request", 2),
        lists("c"),
        has_delayed_replies=True,
    ),
    "rebooted-majority": Scenario(EXTENSION + may("bc", "reboot", 1) + TAKEOVER),
    "damaged-and-restored": Scenario(
        EXTENSION + may("b", "damage", 1) + may("c", "restore", 1) + TAKEOVER
    ),
    "end-of-the-extension": Scenario(
        EXTENSION + may("bc", "restore", 1) + may("b", "request", 62, 63), has_long_delays=False
    ),
    "restarts-after-restores": Scenario(
        RESTORED_MAJORITY + may("b", "restart", 2), has_long_delays=False
    ),
    "holder-is-no-voter": Scenario(RESTORED_MAJORITY, lists("bc")),
    "restored-pair": Scenario(
        EXTENSION + may("ab", "restore", 1) + TAKEOVER, lists("ab"), has_delayed_replies=True
    ),
    "holder-is-removed": Scenario(
        RESTORED_MAJORITY + may("bc", "adopt", 1), lists("abc", "bc"), has_long_delays=False
    ),
    "restored-to-the-last-list": Scenario(
        EXTENSION + may("ab", "adopt", 1) + may("b", "restore", 1, 2) + TAKEOVER, lists("b", "ab")
    ),
    "new-and-restored": Scenario(
        EXTENSION + may("bc", "adopt", 1) + may("b", "restore", 1) + TAKEOVER, lists("ab", "abc")
    ),
    "removed-then-added": Scenario(
        EXTENSION + may("abbd", "adopt", 1) + TAKEOVER, lists("abc", "ab", "abd")
    ),
    "replaced-in-a-pair": replacement("bc", "bd", 1, 6, 63),
    "replaced-beside-the-holder": replacement("ab", "ac", 1, 6, 63),
    "replaced-one-of-three": replacement("abc", "abd", 6),
    "replaced-majority": replacement("abc", "ade", 6),
}


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "name", [*QUICK, *(pytest.param(name, marks=pytest.mark.long) for name in LONG)]
)
def test_two_devices_never_hold_the_lease(name):
    result = Search((QUICK | LONG)[name]).run()
    assert not result.overlap, "\n".join(result.overlap)
    assert len(result.holders) > 1, "the scenario never reaches a takeover"


@pytest.mark.parametrize(
    ("name", "safeguard"),
    [
        ("reboots", "restore_votes"),
        ("restored-majority", "start_survey"),
        ("late-list", "start_survey"),
        ("late-list-and-missed-list", "start_survey"),
        ("replaced-only-voter", "mark_uninformed"),
    ],
)
def test_the_search_finds_an_overlap_without_a_safeguard(monkeypatch, name, safeguard):
    monkeypatch.setattr(Voter, safeguard, lambda *_: None)
    assert Search(QUICK[name]).run().overlap


def test_the_search_finds_an_overlap_if_only_the_holder_obeys_the_limit(monkeypatch):
    monkeypatch.setattr(Voter, "_exceeds_limit", lambda *_: False)
    assert Search(QUICK["limited-holder-rolls-back"]).run().overlap


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_search_finds_an_overlap_if_the_agreement_ignores_earlier_extensions(monkeypatch):
    monkeypatch.setattr(restarts, "EXTENDED_LEASE_MAX", 0.0)
    events = EXTENSION + RESTORES + may("acbb", "agree", 2) + may("b", "agree", 3)
    events += may("b", "reboot", 4) + may("b", "request", 21)
    assert Search(limited(events, has_agreed=False)).run().overlap


def test_the_search_finds_an_overlap_if_a_fenced_voter_still_votes(monkeypatch):
    def _is_outdated(*_):
        return False

    monkeypatch.setattr(SwitchBarrier, "_is_outdated", _is_outdated)
    assert Search(QUICK["switch"]).run().overlap


def test_the_search_finds_an_overlap_if_a_rebooted_voter_is_fenced_at_once(monkeypatch):
    monkeypatch.setattr(Voter, "knows_its_promises", lambda *_: True)
    assert Search(QUICK["switch-after-reboots"]).run().overlap


def test_the_search_finds_an_overlap_if_reports_omit_unfinished_extensions(monkeypatch):
    def last_lease_end(manager, now):
        return max([now, *(each.until for each in manager.holders.values())])

    monkeypatch.setattr(LeaseManager, "_last_lease_end", last_lease_end)
    assert Search(QUICK["restored-only-voter"]).run().overlap


def test_a_restored_disk_beside_a_hidden_device_is_the_documented_exception():
    events = EXTENSION + may("b", "restore", 1) + TAKEOVER
    assert Search(Scenario(events, lists("b"), hidden="a")).run().overlap


def test_a_disk_from_before_two_voter_changes_is_the_documented_exception():
    events = may("abb", "adopt", 1) + may("a", "restore", 1) + may("ab", "request", 70)
    assert Search(Scenario(events, lists("a", "ab", "b"))).run().overlap
    assert not Search(Scenario(events, lists("a", "ab"))).run().overlap


@pytest.mark.long
@pytest.mark.parametrize(
    "change", [may("abc", "rollback", 0) + EXTENSION, may("a", "lengthen", 1)], ids=["old", "lease"]
)
def test_a_majority_restored_to_before_a_downgrade_or_a_longer_lease_is_the_documented_exception(
    change,
):
    assert Search(limited(change + RESTORES + EARLY_TAKEOVER)).run().overlap


def test_one_disk_from_before_a_longer_lease_is_that_exception_even_without_the_limit():
    events = may("a", "lengthen", 1) + may("b", "restore", 1) + TAKEOVER
    assert Search(Scenario(events, has_long_delays=False)).run().overlap
