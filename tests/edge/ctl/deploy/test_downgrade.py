"""A Compose deployment is downgraded only for machines that would have to read it."""

import pytest
from msgspec.structs import replace

from edge.ctl.deploy import downgrade
from tests.support import builders as a
from tests.support.deploy_plans import view

NEW, OLD = downgrade.COMPOSE_SCHEMA, downgrade.COMPOSE_SCHEMA - 1
NODES = (
    replace(view("new"), schema=NEW, labels={"role": "app"}),
    replace(view("old"), schema=OLD),
    replace(view("unknown"), schema=0),
)
ON_NEW = [("web", "new")]


@pytest.mark.parametrize(
    ("fields", "placed", "outdated"),
    [
        ({}, [], ["old"]),
        ({}, [("web", "old")], ["old"]),
        ({}, ON_NEW, []),
        ({"replicas": 2}, ON_NEW, ["old"]),
        ({"failover": "available"}, ON_NEW, ["old"]),
        ({"replicas": 0, "every": "*"}, ON_NEW, ["old"]),
        ({"publish": "site"}, ON_NEW, ["old"]),
        ({"require": {"role": "app"}}, [], []),
        ({"require": {"role": "app"}}, [("web", "old")], []),
    ],
)
def test_an_old_device_counts_only_if_it_could_get_the_deployment(fields, placed, outdated):
    web = a.workload("web", **{"replicas": 1, "failover": "none", **fields})
    assert downgrade.outdated_devices([web], NODES, placed, is_together=False) == outdated


@pytest.mark.parametrize(("is_together", "outdated"), [(True, []), (False, ["old"])])
def test_a_new_service_follows_the_services_that_it_runs_with(is_together, outdated):
    both = [a.workload(name, replicas=1, failover="none") for name in ("web", "db")]
    assert downgrade.outdated_devices(both, NODES, ON_NEW, is_together=is_together) == outdated


def test_steps_apply_in_order_and_equal_losses_share_a_line():
    steps = (lambda w: (replace(w, user="a"), "x"), lambda w: (replace(w, user=f"{w.user}b"), ""))
    workloads, losses = downgrade.downgrade_workloads([a.workload("web"), a.workload("db")], steps)
    assert [each.user for each in workloads] == ["ab", "ab"]
    assert losses == ("web, db: x",)
