"""What a deploy preview says about replicated workloads, and which standbys get their secrets."""

import pytest
from msgspec.structs import replace

from edge import placement
from edge.model import Volume, VolumeStatus
from edge.model.replication import CopyStatus, DataStatus, Replicate
from edge.placement import NodeView
from edge.status import recipient_choice
from edge.tools.ctl.deploy.previews import data_warnings, plan, replication_plan
from edge.tools.ctl.deploy.previews.impact import ImpactInput
from edge.tools.ctl.deploy.revisions import overrides
from edge.tools.ctl.failover import prediction
from tests.support import builders
from tests.support.stateful import Fleet, backup, database

DB = "notes/db.1"
SECRETS = {"pw": "$PW"}
UPLOADS = builders.workload(
    "web", volumes=(Volume(source="uploads", target="/u"),), failover="available"
)


def device(name, **changes):
    facts = {"site": "home", "architecture": "amd64", "memory": 2**30, "schema": 14, "data": ()}
    return NodeView(name=name, volumes=(), **{**facts, **changes})


NODES = (device("n1"), device("n2"), device("n3"))


def replicated(**changes):
    return database(**{"replicate": Replicate(), "failover": "available", **changes})


def preview(*workloads, nodes=NODES, approved=("n1", "n2", "n3"), before=None, together=False):
    new = builders.deployment("notes", 2, workloads=workloads, together=together)
    placed = placement.assign([new], nodes[:1], {})
    inputs = ImpactInput(before=before, after=new, nodes={each.name: each for each in nodes})
    result = plan.make_deploy_plan(before, new, placed, {})
    result = data_warnings.add_data_warnings(result, inputs)
    return replication_plan.add_replication(result, inputs, approved, {})


def test_the_recovery_time_includes_a_longer_failure_timeout():
    workload = replicated(replicate=Replicate(failover_after=10))
    new = builders.deployment("notes", 2, workloads=(workload,))
    inputs = ImpactInput(before=None, after=new, nodes={each.name: each for each in NODES})
    result = plan.make_deploy_plan(None, new, placement.assign([new], NODES, {}), {})
    networks = {"home": builders.site_network(failure_timeout=50.0)}
    result = replication_plan.add_replication(result, inputs, inputs.nodes, networks)
    assert "53 s" in result.prospects[0].text


def test_states_the_loss_the_recovery_time_and_the_space():
    settings = Replicate(every=20, failover_after=40, max_lag=100)
    summary, split, space, not_a_backup = preview(replicated(replicate=settings)).prospects
    assert all(each in summary.text for each in ("20 s", "43 s", "100 s"))
    assert "strict" in split.text
    assert "3 times" in space.text
    assert "edgectl volumes backup" in not_a_backup.text


def test_states_the_wait_after_a_boot():
    workload = replicated(failover="strict", replicate=Replicate(failover_after=20))
    assert "303 s" in preview(workload).prospects[0].text


@pytest.mark.parametrize("rejoin", ["keep_original", "keep_taker"])
def test_warns_of_a_rejoin_that_ignores_the_clients(rejoin):
    (warning,) = preview(replicated(rejoin=rejoin)).warnings
    assert rejoin in warning
    assert not preview(replicated(rejoin=rejoin, failover="strict")).warnings


def test_no_recovery_is_promised_without_a_standby():
    result = preview(replicated(), nodes=NODES[:1])
    assert (result.prospects, len(result.warnings)) == ((), 1)


def test_without_failover_it_names_the_promote_command():
    summary, *_ = preview(replicated(failover="none")).prospects
    assert "edgectl volumes promote notes/data@NODE" in summary.text


def test_strict_is_advised_for_a_group_too():
    assert "strict" in str(preview(replicated(), UPLOADS, together=True).prospects)


def test_replicated_volumes_are_not_said_to_stay_behind():
    for result in (preview(replicated(), UPLOADS, together=True), preview(replicated(), backup())):
        assert (result.warnings, result.notes) == ((), ())


def test_the_failover_prediction_names_no_standby():
    """The device with the original chooses its standbys, so the usual order does not apply."""
    deployment = builders.deployment("notes", workloads=(replicated(),))
    inputs = prediction.FailoverInput(deployment=deployment, nodes=NODES, places={DB: "n1"})
    (line,) = prediction.describe_failover(inputs)
    assert [each.name for each in NODES if each.name in line.text] == ["n1"]


@pytest.mark.parametrize(
    ("copies", "approved", "names"), [(1, (), "n2"), (2, (), "n2 n3"), (2, ("n2",), "n3")]
)
def test_too_few_approved_devices_get_the_approve_command(copies, approved, names):
    (warning,) = preview(replicated(replicate=Replicate(copies=copies)), approved=approved).warnings
    assert f"`edgectl node approve {names}`" in warning


@pytest.mark.parametrize(
    "changes", [{"site": "far"}, {"schema": 10}, {"scheduling": "drained"}, {"labels": {}}]
)
def test_approval_is_not_advised_for_an_unsuitable_device(changes):
    labels = {"disk": "ssd"}
    nodes = (device("n1", labels=labels), device("n2", **{"labels": labels, **changes}))
    (warning,) = preview(replicated(require=labels), nodes=nodes, approved=()).warnings
    assert "node approve" not in warning


def test_a_standby_needs_the_secrets():
    first = device("n1", sealed=frozenset({"notes/pw"}))
    workload = replicated(secrets=SECRETS)
    assert len(preview(workload, nodes=(first, device("n2"))).warnings) == 1
    assert preview(workload, nodes=(first, replace(first, name="n2"))).warnings == ()


def test_stopping_the_workload_that_replicates_a_group_warns():
    web = replace(UPLOADS, failover="none")
    db = replicated(failover="none")
    before = builders.deployment("notes", workloads=(db, web), together=True)
    (warning,) = preview(overrides.stop_workload(db), web, before=before, together=True).warnings
    assert warning.startswith("web:")


def test_joining_the_fleet_is_no_approval():
    fleet = Fleet()
    fleet.node("n1")
    deployment = builders.deployment("notes", workloads=(replicated(),))
    assert replication_plan.approved_devices(fleet.state.ledger, deployment) == {"n1"}


def secret_holders(workloads, nodes):
    deployment = builders.deployment("notes", workloads=workloads)
    current = placement.held([deployment], {DB: "n1"})
    candidates = recipient_choice.RecipientCandidates(nodes=nodes, current=current)
    return recipient_choice.choose_recipients(deployment, "pw", candidates)


def test_secrets_go_to_standbys_at_the_same_site():
    nodes = (device("a1", site="far"), device("a2", site="far"), *NODES)
    assert secret_holders((replicated(secrets=SECRETS),), nodes) == ("n1", "n2", "n3")


def test_a_new_secret_of_the_unit_goes_to_the_device_that_has_the_copy():
    nodes = (*NODES[:2], device("n3", data=(DataStatus(slots=(DB,), role="copy"),)))
    assert secret_holders((replicated(secrets=SECRETS, takers=1),), nodes) == ("n1", "n3")
    job = backup(secrets=SECRETS, takers=1)
    assert secret_holders((job, replicated()), nodes) == ("n1", "n3")


def test_an_outdated_device_is_no_standby():
    result = preview(replicated(), nodes=(NODES[0], replace(NODES[1], schema=13)))
    assert result.warnings
    assert not result.prospects


@pytest.mark.parametrize(
    ("ages", "can_fail_over"), [([], False), ([None], False), ([1e6], False), ([1e6, 5.0], True)]
)
def test_failover_is_promised_only_with_a_recent_copy(ages, can_fail_over):
    copies = tuple(CopyStatus(node="n2", age=age) for age in ages)
    holder = device("n1", data=(DataStatus(slots=(DB,), role="primary", copies=copies),))
    deployment = builders.deployment("notes", workloads=(replicated(),))
    inputs = prediction.FailoverInput(
        deployment=deployment, nodes=(holder, *NODES[1:]), places={DB: "n1"}
    )
    (line,) = prediction.describe_failover(inputs)
    assert (prediction.NO_FAILOVER_MESSAGE not in line.text) == can_fail_over


@pytest.mark.parametrize(("standbys", "warnings"), [((), 1), (("n2",), 1), (("n2", "n3"), 0)])
def test_an_update_without_an_online_standby_warns_in_advance(standbys, warnings):
    copies = tuple(CopyStatus(node=name) for name in standbys)
    primary = device("n1", data=(DataStatus(slots=(DB,), role="primary", copies=copies),))
    nodes = {each.name: each for each in (primary, *NODES[1:])}
    before = builders.deployment("notes", workloads=(replicated(),))
    new = builders.deployment("notes", 2, workloads=(replicated(env={"BUILD": "2"}),))
    inputs = ImpactInput(before=before, after=new, nodes=nodes, unavailable=frozenset({"n2"}))
    result = plan.make_deploy_plan(before, new, placement.assign([new], [primary], {}), {})
    assert len(replication_plan.add_replication(result, inputs, nodes, {}).warnings) == warnings


@pytest.mark.parametrize(("every", "slot"), [("", DB), ("site", "notes/db~home")])
def test_a_start_on_an_unavailable_device_predicts_the_failover(every, slot):
    workload = replicated(every=every, replicas=0 if every else 1)
    new = builders.deployment("notes", 2, workloads=(workload,))
    stored = VolumeStatus(deployment="notes", volume="data", slot=slot)
    nodes = (replace(NODES[0], volumes=(stored,)),)
    inputs = ImpactInput(before=None, after=new, nodes={"n1": nodes[0]}, unavailable={"n1"})
    result = plan.make_deploy_plan(None, new, placement.assign([new], nodes, {}), {})
    (warning,) = data_warnings.add_data_warnings(result, inputs).warnings
    assert "fail over" in warning
