"""Sites survive failure after failure with nobody repairing them."""

import pytest

from node.replication.rules import standby
from tests.sim.unattended import events, scenario
from tests.sim.unattended.shops import SHOPS

PAST_FAULTS = {
    "a returning cable rolls a pair back": ("pair", "cable:db:90", 1),
    "a returning cable rolls three devices back": ("three", "cable:db:60", 1),
    "a split leaves a wrong owner": ("three-strict", "split:db:59,power:db:60", 2),
    "a pair stops replicating": ("pair", ",".join(["power:db:80"] * 4), 1),
    "three devices stop replicating": ("three-strict", ",".join(["power:db:50"] * 6), 1),
    "a dead device notifies nobody": ("three-strict", "death:db:400", 1),
    "a power cut counts as lag": ("three-strict", "blackout:db:7200", 1),
    "a copy waits for the clock": ("three-strict", "blackout:db:20+no-clock", 1),
    "a copy is promoted without the lease": ("strict-pair", "power:db:90", 1),
    "a replacement is no voter": ("three-strict", "death:spare:10,power:db:60", 1),
}
"""The shop, script and seed with which the checks find each fault in release 0.4.0."""


@pytest.mark.slow
def test_a_site_survives_random_events() -> None:
    result = scenario.play(0, count=3)
    assert not result.problems
    assert result.counts["takeovers"]


@pytest.mark.long
@pytest.mark.parametrize("fault", PAST_FAULTS)
def test_a_past_fault_needs_nobody(fault: str) -> None:
    result = scenario.play_script(*PAST_FAULTS[fault])
    assert not result.problems
    assert not result.counts["forks"]
    assert not result.counts["promotions"]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_an_earlier_outage_does_not_decide_the_next_split(seed: int) -> None:
    assert not scenario.play_script("pair", "death:copy:150,cable:db:80", seed).problems


@pytest.mark.long
def test_a_primary_with_the_clients_wins_a_split_soon_after_its_boot() -> None:
    assert not scenario.play_script("pair", "power:db:10,split:db:80+clients").problems


@pytest.mark.slow
@pytest.mark.parametrize("shop", ["cabled-pair", "pair", "three", "three-strict"])
@pytest.mark.long
def test_the_checks_fail_without_takeovers(shop: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(standby, "_may_take_over", lambda *_: False)
    assert "outage" in scenario.play_script(shop, "power:db:80").codes


@pytest.mark.long
def test_a_split_that_ends_during_a_promotion_leaves_no_fork() -> None:
    results = [scenario.play_script("three", "split:db:12", seed) for seed in range(6)]
    assert not any(each.problems for each in results)
    assert any(each.counts["takeovers"] and not each.counts["forks"] for each in results)


@pytest.mark.long
def test_the_winner_of_a_split_leaves_only_a_tail_in_its_next_failure() -> None:
    result = scenario.play_script("three", ",".join(["cable:db:15,power:db:28"] * 2))
    assert not result.problems
    assert result.counts["takeovers"] == 4


@pytest.mark.long
def test_a_dead_third_device_notifies_although_it_had_no_copy_and_no_vote() -> None:
    assert not scenario.play_script("three", "death:spare:400", 1).problems


@pytest.mark.long
def test_the_tail_of_a_replacement_notifies_although_its_name_was_used_before() -> None:
    script = "power:db:90,death:copy:50,power:db:90,power:db:90"
    result = scenario.play_script("pair", script)
    assert not result.problems
    assert result.counts["tails"] == 3


@pytest.mark.long
def test_a_power_cut_right_after_a_replacement_needs_nobody(monkeypatch) -> None:
    run = scenario.UnattendedRun(SHOPS["three-strict"], seed=1)
    settle = run._settle  # noqa: SLF001 - skipped after the replacement, to leave it no time
    is_due = iter([True, False, True])
    monkeypatch.setattr(run, "_settle", lambda: next(is_due) and settle())
    monkeypatch.setattr(scenario, "PAUSE_SECONDS", (0, 0))
    result = run.play(events.parse_script("death:spare:5,blackout:db:200"))
    assert not result.problems
    assert result.counts["takeovers"] == 1
