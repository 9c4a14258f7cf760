"""The pages of a site and a device show the problems that the fleet's page lists for them."""

import pytest
from msgspec.structs import replace

from edge.health import Kind, Problem
from edge.health.problems import deployment_subject, replica_subject, site_subject
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras
from hub.dashboard.pages import node, site
from hub.dashboard.pages.filters import PageFilters
from hub.dashboard.parts.times import TimeFormatter
from tests.support import corner_shops

DEVICE = "store-1-till-2"
SLOT = "prices/prices.1"


@pytest.mark.parametrize(
    ("kind", "subject", "is_on_device"),
    [
        (Kind.VOLUME_DIVERGED, deployment_subject(f"prices/db-diverged-1@{DEVICE}", "store-1"), 1),
        (Kind.REPLICATION_LAG, deployment_subject(SLOT, "store-1"), True),
        (Kind.BACKUP_FAILED, None, True),
        (Kind.VOTER_GONE, site_subject("store-1"), False),
    ],
)
def test_a_problem_is_on_the_pages_of_its_own_site_and_device(kind, subject, is_on_device):
    shops = corner_shops.healthy_fleet()
    healthy = snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)
    subject = subject or replica_subject(healthy.replicas[SLOT].row)
    taken = replace(healthy, problems=(Problem(kind, subject, "error", "it is broken", "fix it"),))

    def count_changes(build):
        before, after = build(healthy), build(taken)
        return len(after.attention) - len(before.attention), after.title != before.title

    clock = TimeFormatter(now=shops.now)
    for name, expected in {"store-1": 1, "store-2": 0}.items():
        changes = count_changes(lambda e, name=name: site.build_page(e, name, PageFilters()))
        assert changes == (expected, expected)
    for name, expected in {DEVICE: is_on_device, "store-1-till-1": 0}.items():
        changes = count_changes(lambda e, name=name: node.build_page(e, name, clock))
        assert changes == (expected, expected)
