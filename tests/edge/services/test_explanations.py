"""What stands between two workloads, and the line that opens the way."""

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
        ({"network": "none"}, {"serves": SQL} | ACCEPTS, "it has no network"),
    ],
)
def test_the_missing_line_is_said_with_its_place(daily, db, lines):
    """Whoever reads it may own only one of both manifests."""
    both = fleet(shop={"db": db}, reports={"daily": daily})
    said = f"reports/daily may not call shop/db: {lines}" if lines else ""
    assert explanations.explain_denied(both, "reports/daily", "shop/db") == said


def test_a_name_that_nobody_has_is_answered_with_the_nearest():
    """A typing error passes each manifest's own checks."""
    shop = fleet(shop={"queue": {"serves": SQL}})
    assert explanations.explain_denied(shop, "shop/queue", "shoop/queue").endswith(
        "there is no deployment shoop; did you mean shop?"
    )
    assert explanations.explain_denied(shop, "shop/queue", "shop/queu").endswith(
        "shop has no workload queu; did you mean queue?"
    )


@given(FLEETS)
def test_there_is_a_reason_exactly_where_a_way_is_closed(written):
    """Or people would be sent to look for a fault that there is not."""
    deployments = fleet(**written)
    everybody = [(name, each) for name, inside in written.items() for each in inside]
    for caller in everybody:
        for service in everybody:
            is_open = caller in policy.allowed_callers(deployments, *service)
            why = explanations.explain_denied(deployments, "/".join(caller), "/".join(service))
            assert is_open == (not why)
