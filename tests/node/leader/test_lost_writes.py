"""No order of a small scenario's events makes a copy lead that lacks an acknowledged write."""

import pytest
from msgspec.structs import replace

from node.leader import in_sync, proof
from node.leader.election import LeaderElection
from tests.node.leader.search import Scenario, Search, VoterList

pytestmark = pytest.mark.slow

WITNESS = {"replicas": "ab", "listed": "ab"}
ABSENT_WITNESS = {**WITNESS, "absent": "c", "restores_in_gap": True}
REPLACEMENT = (VoterList(1, "abc"), VoterList(3, "bcd", removed="a"))
GROWTH = (VoterList(1, "abc"), VoterList(2, "abcd"), VoterList(3, "bcd"))
LOST_MAJORITY = (VoterList(1, "abcde"), VoterList(4, "de", removed="abc"))

QUICK = {
    "dropped-copy": Scenario({"propose": 1, "write": 1, "elect": 1}),
    "added-copy": Scenario({"propose": 1, "write": 1, "elect": 1}, listed="a"),
    "reboot": Scenario({"propose": 1, "write": 1, "reboot": 1, "elect": 1}, **WITNESS),
    "blank-disk": Scenario({"propose": 1, "write": 1, "wipe": 1, "elect": 1}, **WITNESS),
    "restored-disk": Scenario({"write": 1, "renew": 1, "restore": 1, "elect": 1}, **WITNESS),
    "restored-disk-and-absent-voter": Scenario(
        {"write": 1, "reboot": 1, "restore": 1, "elect": 1}, **ABSENT_WITNESS
    ),
    "replaced-voter": Scenario(
        {"propose": 1, "write": 1, "change": 1, "elect": 1}, lists=REPLACEMENT, **WITNESS
    ),
    "first-start": Scenario({"write": 1, "elect": 2}, replicas="ab", listed=""),
}
LONG = {
    "limited-reboots": Scenario(
        {"propose": 1, "write": 1, "reboot": 2, "elect": 1}, limited_voters="abc", **WITNESS
    ),
    "limited-restored-disk-and-old-voter": Scenario(
        {"write": 1, "renew": 1, "restore": 1, "elect": 1}, limited_voters="ab", **WITNESS
    ),
    "two-lists": Scenario({"propose": 2, "write": 1, "elect": 1}),
    "two-elections": Scenario({"write": 1, "elect": 2}, min_copies=2),
    "two-elections-with-a-witness": Scenario({"propose": 1, "write": 1, "elect": 2}, **WITNESS),
    "reboots": Scenario({"propose": 1, "write": 1, "reboot": 2, "elect": 1}),
    "blank-disks": Scenario({"propose": 1, "write": 1, "wipe": 2, "elect": 1}),
    "blank-disk-and-late-request": Scenario(
        {"propose": 1, "write": 1, "wipe": 1, "deliver": 1, "elect": 1}, **WITNESS
    ),
    "restored-disk-and-list": Scenario(
        {"propose": 1, "write": 1, "renew": 1, "restore": 1, "elect": 1}
    ),
    "restored-disk-and-absent-copy": Scenario(
        {"write": 2, "reboot": 1, "restore": 1, "elect": 1},
        listed="ab",
        min_copies=2,
        absent="c",
        restores_in_gap=True,
    ),
    "replaced-leader": Scenario(
        {"propose": 1, "write": 1, "change": 1, "renew": 1, "elect": 1},
        replicas="abd",
        listed="ab",
        lists=REPLACEMENT,
    ),
    "two-changes": Scenario(
        {"propose": 1, "write": 1, "change": 2, "elect": 1}, lists=GROWTH, **WITNESS
    ),
    "lost-majority": Scenario(
        {"propose": 1, "write": 1, "change": 1, "elect": 1},
        replicas="ad",
        listed="ad",
        lists=LOST_MAJORITY,
    ),
    "first-start-with-reboot": Scenario({"reboot": 1, "elect": 2}, listed=""),
}


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "name", [*QUICK, *(pytest.param(name, marks=pytest.mark.long) for name in LONG)]
)
def test_every_leader_has_every_acknowledged_write(name):
    scenario = (QUICK | LONG)[name]
    result = Search(scenario).run()
    assert not result.loss, "\n".join(result.loss)
    assert result.leaders - {"a"} or (result.leaders and not scenario.listed), "no failover"


def test_search_finds_a_loss_if_an_unlisted_copy_may_lead(monkeypatch):
    monkeypatch.setattr(in_sync, "may_lead", lambda *_: True)
    assert Search(QUICK["dropped-copy"]).run().loss


def test_search_finds_a_loss_if_a_commit_skips_a_listed_copy(monkeypatch):
    search = Search(QUICK["dropped-copy"])
    wait_for = LeaderElection.wait_for.fget
    monkeypatch.setattr(LeaderElection, "wait_for", property(lambda self: wait_for(self)[:1]))
    assert search.run().loss


@pytest.mark.parametrize(
    ("name", "awaited"),
    [
        ("dropped-copy", lambda _, proposed: frozenset(proposed.copies)),
        ("added-copy", lambda recorded, _: frozenset(recorded.copies)),
    ],
)
def test_search_finds_a_loss_if_a_commit_follows_only_one_of_two_lists(monkeypatch, name, awaited):
    monkeypatch.setattr(in_sync, "awaited_copies", awaited)
    assert Search(QUICK[name]).run().loss


def test_search_finds_a_loss_if_a_blank_voter_counts(monkeypatch):
    monkeypatch.setattr(in_sync, "is_proven", lambda *_: True)
    assert Search(QUICK["blank-disk"]).run().loss


@pytest.mark.long
def test_search_finds_a_loss_if_an_absent_voter_proves_a_copy(monkeypatch):
    search = Search(QUICK["restored-disk-and-absent-voter"])
    monkeypatch.setattr(proof, "ran_with_leader", lambda *_: True)
    assert search.run().loss


def test_search_finds_a_loss_if_positions_are_ignored(monkeypatch):
    may_lead = in_sync.may_lead
    monkeypatch.setattr(
        in_sync, "may_lead", lambda current, *rest: may_lead(replace(current, position=0), *rest)
    )
    assert Search(QUICK["restored-disk"]).run().loss


@pytest.mark.long
def test_search_finds_a_loss_if_a_change_of_voters_is_ignored(monkeypatch):
    is_proven = in_sync.is_proven
    monkeypatch.setattr(in_sync, "is_proven", lambda notes, voters, _: is_proven(notes, voters, 0))
    assert Search(LONG["lost-majority"]).run().loss


def test_a_disk_restored_before_the_next_renewal_is_the_documented_gap():
    scenario = Scenario({"write": 1, "restore": 1, "elect": 1}, restores_in_gap=True, **WITNESS)
    assert Search(scenario).run().loss
