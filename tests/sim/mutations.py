"""Faults that tests inject into the product's code, which the oracle must detect."""

from typing import Any

import pytest
from msgspec.structs import replace

from node.rollout import limits, revision_choice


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
