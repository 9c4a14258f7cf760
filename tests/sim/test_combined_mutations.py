"""The combined campaign finds faults that Tutti once had, if they are put back."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from edge.ctl.waiting.drain import Drain
from edge.ctl.waiting.operation import Progress
from hub.rollouts import health_reports
from node.failover.state_machine import FailoverStateMachine
from node.replication.regrouping import Grouping
from node.rollout import limits, revision_choice
from tests.sim.combined import scenario

Mutation = Callable[[pytest.MonkeyPatch], None]
SEARCHED_SEEDS = 150
"""Any change of timing can make another seed the first to find a fault."""


def standby_lacks_health_reports(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(health_reports, "_standby_rollouts", lambda *_: [])


def takeover_starts_failed_revision(patch: pytest.MonkeyPatch) -> None:
    """The device acts as if it had to run the newest revision for lack of the previous one."""
    original = revision_choice.takeover_candidates

    def candidates(slot: str, term: int, rules: limits.PlacementRules) -> Any:
        first, *others = original(slot, term, rules)
        newest = rules.deployments.get(first.place.deployment)
        if newest and first.place.version == newest.fallback:
            first = replace(
                first, place=replace(first.place, version=newest.version), is_admitted=True
            )
        return (first, *others)

    patch.setattr(revision_choice, "takeover_candidates", candidates)


def cancelled_drain_succeeds(patch: pytest.MonkeyPatch) -> None:
    original = Drain.progress

    def progress(*arguments: Any) -> Progress:
        result = original(*arguments)
        return Progress("done") if result.state == "superseded" else result

    patch.setattr(Drain, "progress", progress)


def edit_loses_volume_history(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Grouping, "_follow", lambda *_: None)


def takeovers_are_disabled(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(FailoverStateMachine, "_is_orphan", lambda *_: False)


FIRST_SEEDS: dict[Mutation, int] = {
    standby_lacks_health_reports: 676,
    takeover_starts_failed_revision: 5,
    cancelled_drain_succeeds: 3,
    edit_loses_volume_history: 48,
    takeovers_are_disabled: 0,
}


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("mutate", "first"), FIRST_SEEDS.items())
def test_campaign_finds_a_past_fault(mutate: Mutation, first: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        mutate(patch)
        seeds = range(first, first + SEARCHED_SEEDS)
        seed = next((each for each in seeds if scenario.play(each, site_share=0).problems), None)
    assert seed is not None
    assert not scenario.play(seed, site_share=0).problems
