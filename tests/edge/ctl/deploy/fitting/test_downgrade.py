"""A Compose deployment is downgraded only for machines that would have to read it."""

import pytest
from msgspec.structs import replace

from edge.ctl.deploy.fitting.older_releases import downgrade, old_machines
from edge.ctl.deploy.loading import manifests
from edge.ctl.deploy.loading.request import build_request
from edge.documents import schemas
from edge.errors import ConfigError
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


@pytest.mark.parametrize(("value", "is_forced"), [(None, False), ("", False), ("0.2.0", True)])
def test_the_variable_forces_the_downgrade(value, is_forced):
    environment = {} if value is None else {"EDGE_COMPATIBLE_WITH": value}
    assert downgrade.is_forced(environment) is is_forced


@pytest.mark.parametrize("value", ["0.1.0", "0.2", "1"])
def test_other_values_of_the_variable_are_refused(value):
    with pytest.raises(ConfigError, match="EDGE_COMPATIBLE_WITH"):
        downgrade.is_forced({"EDGE_COMPATIBLE_WITH": value})


def request_for(folder, settings=""):
    file = folder / "compose.yaml"
    file.write_text(f"services:\n  db: {{image: db}}\n  web: {{image: web, {settings}}}\n")
    parsed = manifests.load_manifest(file)
    return build_request(parsed, tuple(e.template for e in parsed.workloads), {})


def test_a_forced_downgrade_is_readable_by_the_old_release_and_warns(tmp_path):
    request = request_for(tmp_path)
    assert all(schemas.required_schema(each)[0] == NEW for each in request.workloads)
    request, notices = old_machines.downgrade_on_request(request)
    assert [schemas.required_schema(each)[0] <= OLD for each in request.workloads] == [True, True]
    assert "EDGE_COMPATIBLE_WITH" in notices[0].text


def test_a_forced_downgrade_refuses_what_it_cannot_convert(tmp_path):
    with pytest.raises(ConfigError, match="network_from"):
        old_machines.downgrade_on_request(request_for(tmp_path, "network_mode: 'service:db'"))
    with pytest.raises(ConfigError, match="cannot read"):
        old_machines.downgrade_on_request(replace(request_for(tmp_path), is_compose=False))
