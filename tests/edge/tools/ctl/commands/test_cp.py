"""Which arguments `edgectl cp` takes for remote paths, and which replicas they reach."""

from types import SimpleNamespace

import pytest

from edge.tools.ctl.commands import cp


@pytest.mark.parametrize("replica", ["web", "web.2", "web@n1", "web~north", "web~north.2"])
def test_every_kind_of_replica_is_a_remote_path(replica):
    assert cp.parse_remote_path(f"shop/{replica}:/data") == (f"shop/{replica}", "/data")


def test_upload_names_the_replicas_that_it_does_not_reach():
    names = {"deployment": "shop", "workload": "web", "full_workload_name": "shop/web"}
    rows = [
        SimpleNamespace(slot=f"shop/web.{number}", node="n1", state="running", **names)
        for number in (1, 2)
    ]
    assert "shop/web.2" in cp.describe_skipped_replicas(rows, "shop/web", rows[0])
    assert not cp.describe_skipped_replicas(rows, "shop/web.1", rows[0])
