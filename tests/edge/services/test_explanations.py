"""Explanations of network policy decisions."""

import pytest
from hypothesis import given

from edge.services import explanations, policy
from tests.support.services import FLEETS, SQL, fleet

CALLS, ACCEPTS = {"calls": ("shop/db",)}, {"accepts": ("reports/daily",)}
TO_DB, TO_DAILY = "[workload.db] of shop", "[workload.daily] of reports"


@pytest.mark.parametrize(
    ("daily", "db", "lines"),
    [
        (CALLS, {"serves": SQL}, f'add accepts = ["reports/daily"] to {TO_DB}'),
        ({}, {"serves": SQL} | ACCEPTS, f'add calls = ["shop/db"] to {TO_DAILY}'),
        (CALLS, ACCEPTS, f"add serves = [ … ] to {TO_DB}"),
        (CALLS, {"serves": SQL} | ACCEPTS, ""),
        ({"network": "none"}, {"serves": SQL} | ACCEPTS, "the caller has no network"),
    ],
)
def test_names_the_missing_manifest_line_and_its_section(daily, db, lines):
    """The reader may own only one of the two manifests."""
    both = fleet(shop={"db": db}, reports={"daily": daily})
    expected = f"reports/daily may not call shop/db: {lines}" if lines else ""
    assert explanations.explain_denied_connection(both, "reports/daily", "shop/db") == expected


def test_suggests_the_closest_name_for_a_typo():
    shop = fleet(shop={"queue": {"serves": SQL}})
    assert explanations.explain_denied_connection(shop, "shop/queue", "shoop/queue").endswith(
        "there is no deployment shoop; did you mean shop?"
    )
    assert explanations.explain_denied_connection(shop, "shop/queue", "shop/queu").endswith(
        "shop has no workload queu; did you mean queue?"
    )


@given(FLEETS)
def test_there_is_an_explanation_exactly_if_the_call_is_denied(written):
    deployments = fleet(**written)
    everybody = [(name, each) for name, inside in written.items() for each in inside]
    for caller in everybody:
        for service in everybody:
            is_open = caller in policy.allowed_callers(deployments, *service)
            why = explanations.explain_denied_connection(
                deployments, "/".join(caller), "/".join(service)
            )
            assert is_open == (not why)
