import msgspec
import pytest
from msgspec.structs import replace

from edge import placement
from edge.api.deployments import Expected, FailureRow
from edge.documents import Deployment, schemas
from edge.model import Failure, Neighbour, Port, conditions
from edge.placement import Placement
from edge.trust import Ledger
from hub.api import mesh_rows, rows
from hub.fleet import devices, neighbours
from hub.placement.moves import DeploymentsToSchedule, ScheduledRevisions
from hub.store.state import FleetView
from tests.hub.replicated_site import DB, PROMOTE, REDIS, Site, replicated
from tests.support import builders, call_count
from tests.support.builders import NOW, Device, enrolled, ledger_of, signed
from tests.support.fleets import cache_of, received_report, statuses_of

N1, N2 = Device("n1"), Device("n2")
PS = "deployment workload replica revision node site state healthy address since"
NODES = "name id site labels state address revisions last_seen"


def view(*envelopes: bytes, **changes: object) -> FleetView:
    """Return a fleet of n1 and n2, in which n1 is reporting."""
    base = (*enrolled(N1, N2), *envelopes)
    ledger: Ledger = ledger_of(base)
    fields: dict[str, object] = {
        "ledger": ledger,
        "cache": cache_of(*base),
        "statuses": statuses_of(ledger, N1),
        "assignments": {},
        "placement": Placement(places={}),
        "sealed": devices.secret_names_by_device(ledger),
        "alarms": {},
    }
    fields |= changes
    targets = DeploymentsToSchedule(deployments=ScheduledRevisions(fields["ledger"].deployments))
    return FleetView(targets=targets, **fields)


def reporting(*slots: str, **changes: object) -> dict[str, object]:
    """Return device statuses in which n1 reports these slots."""
    ledger = ledger_of(enrolled(N1, N2))
    replicas = tuple(builders.status(slot, **changes) for slot in slots)
    reports = {N1.id: received_report(N1, replicas=replicas, address="10.0.0.1")}
    return {"statuses": devices.device_statuses(ledger, devices.LivenessData(reports=reports), NOW)}


def assigned(*slots: str) -> dict[str, object]:
    """Return assignments that give these slots to n1."""
    replicas = tuple(builders.place(slot) for slot in slots)
    return {"assignments": {N1.id: builders.assignment(N1, replicas=replicas)}}


def unplaced(deployment: Deployment) -> dict[str, object]:
    """Return a placement in which no replica of the deployment is scheduled."""
    return {"placement": placement.assign([deployment], [], {})}


def test_facts_with_a_field_of_their_own_are_in_the_row() -> None:
    new = {"device_marks": "x", "unlimited": ("memory",), "trouble": "no podman"}
    new |= {"firewall": "ufw", "cdi_problems": ("too new",)}
    reports = {N1.id: received_report(N1, facts=builders.facts(**new))}
    by_name = devices.device_statuses(
        ledger_of(enrolled(N1, N2)), devices.LivenessData(reports=reports), NOW
    )
    row = msgspec.to_builtins(rows.node_row(view(statuses=by_name), by_name["n1"]))
    assert {name: row[name] for name in new} == new


def test_node_row_starts_with_the_stable_fields() -> None:
    """`edgectl get nodes -o json` is a stable interface."""
    fleet = view(**reporting("web/web.1", version=3))
    row = rows.node_row(fleet, fleet.statuses["n1"])
    assert list(msgspec.to_builtins(row))[:8] == NODES.split()
    assert (row.name, row.id, row.state) == ("n1", N1.id, "ready")
    assert (row.address, row.revisions) == ("10.0.0.1", {"web": 3})


def test_node_row_has_the_fields_that_placement_needs() -> None:
    fleet = view(signed(builders.secret("web/token", N1)), alarms={N1.id: "two"})
    row = rows.node_row(fleet, fleet.statuses["n1"])
    assert row.facts.architecture == "amd64"
    assert (row.sealed, row.approved) == (("web/token",), True)
    assert (row.voucher, row.alarm) == ("v1", "two")
    assert rows.node_row(fleet, fleet.statuses["n2"]).facts is None


def test_replica_row_starts_with_the_stable_fields() -> None:
    """`edgectl ps -o json` is a stable interface."""
    (row,) = rows.replica_rows(view(**reporting("web/web.1"), **assigned("web/web.1")))
    assert list(msgspec.to_builtins(row))[:10] == PS.split()
    assert row.replica == "web.1"
    assert (row.node, row.site, row.address) == ("n1", "home", "10.0.0.1")
    assert (row.state, row.healthy, row.since) == ("running", True, NOW)


def test_assigned_but_unreported_replica_is_waiting() -> None:
    (row,) = rows.replica_rows(view(**assigned("web/web.1")))
    assert (row.state, row.healthy, row.revision) == ("waiting", False, 1)


def test_replica_on_a_cloned_device_shows_the_alarm() -> None:
    fleet = view(**assigned("web/web.1"), alarms={N1.id: "two machines"})
    (row,) = rows.replica_rows(fleet)
    assert (row.state, row.reason) == ("waiting", "two machines")
    assert rows.node_row(fleet, fleet.statuses["n1"]).reason == "two machines"


def test_reported_but_unassigned_replica_is_listed() -> None:
    (row,) = rows.replica_rows(view(**reporting("old/old.1")))
    assert (row.deployment, row.wanted) == ("old", 0)


def test_unschedulable_replica_has_a_reason_and_no_node() -> None:
    (row,) = rows.replica_rows(view(**unplaced(builders.deployment())))
    assert (row.node, row.state) == ("", "waiting")
    assert row.reason.startswith("cannot place web/web.1")


def test_replica_on_an_offline_device_is_unknown() -> None:
    signalled = reporting("web/web.1")
    ledger = ledger_of(enrolled(N1, N2))
    offline = devices.LivenessData(
        reports={N1.id: signalled["statuses"]["n1"].latest},
        presence={N1.id: devices.DevicePresence(is_online=False, at=NOW)},
    )
    (row,) = rows.replica_rows(view(statuses=devices.device_statuses(ledger, offline, NOW)))
    assert (row.state, row.healthy) == ("unknown", False)
    assert "running when last heard from" in row.reason


@pytest.mark.parametrize(
    ("reported_after", "waited", "is_healthy"),
    [(-90, 1, False), (0, 1, True), (-90, devices.FIRST_REPORT_TIMEOUT, True)],
)
def test_report_from_before_an_outage_is_not_trusted_when_the_device_returns(
    reported_after, waited, is_healthy
) -> None:
    latest = reporting("web/web.1")["statuses"]["n1"].latest
    signals = devices.LivenessData(
        reports={N1.id: replace(latest, received_at=NOW + reported_after)},
        presence={N1.id: devices.DevicePresence(is_online=True, at=NOW, returned_at=NOW)},
    )
    statuses = devices.device_statuses(ledger_of(enrolled(N1, N2)), signals, NOW + waited)
    (row,) = rows.replica_rows(view(statuses=statuses))
    assert row.healthy == is_healthy


def test_replicas_of_a_revoked_device_are_not_listed() -> None:
    gone = signed(builders.revocation(devices=(N1.id,)))
    assert rows.replica_rows(view(gone, **assigned("web/web.1"))) == ()


def test_replicas_are_sorted_naturally_and_filtered_by_deployment() -> None:
    slots = ("web/web.10", "web/web.2", "db/db.1")
    fleet = view(**assigned(*slots))
    assert [row.replica for row in rows.replica_rows(fleet)] == ["db.1", "web.2", "web.10"]
    assert [row.replica for row in rows.replica_rows(fleet, "db")] == ["db.1"]


def test_deployment_status_has_expected_and_actual_replicas() -> None:
    document = builders.deployment()
    fleet = view(signed(document), **assigned("web/web.1"), **unplaced(document))
    status = rows.deployment_status(fleet, "web")
    assert (status.version, status.digest) == (1, builders.digest(document))
    assert status.expected == (Expected(slot="web/web.1", node="n1", term=1),)
    assert status.unplaced[0].slot == "web/web.1"
    assert len(status.replicas) == 2


def test_deployment_status_has_failures_of_the_newest_revision_only() -> None:
    deployment = signed(builders.deployment(version=2))
    failures = tuple(
        Failure(slot="web/web.1", deployment="web", version=number, reason=f"exit {number}")
        for number in (1, 2)
    )
    reports = {N1.id: received_report(N1, failures=failures)}
    ledger = ledger_of((*enrolled(N1, N2), deployment))
    signalled = devices.device_statuses(ledger, devices.LivenessData(reports=reports), NOW)
    result = rows.deployment_status(view(deployment, statuses=signalled), "web")
    assert result.failures == (FailureRow(slot="web/web.1", node="n1", reason="exit 2"),)


def test_reports_a_workload_whose_selector_matches_no_device() -> None:
    """It has no slots, and would otherwise look finished."""
    sensor = builders.workload("sensor", every="role=sensor")
    document = builders.deployment("sensor", workloads=(sensor,))
    status = rows.deployment_status(view(signed(document), **unplaced(document)), "sensor")
    (why,) = status.unplaced
    assert (why.slot, why.workload) == ("", "sensor")
    assert why.problem.startswith("cannot place sensor/sensor")


def test_deleted_deployment_still_has_a_status() -> None:
    """`edgectl delete` follows it until nothing runs."""
    envelopes = (signed(builders.deployment()), signed(builders.tombstone()))
    status = rows.deployment_status(view(*envelopes, **reporting("web/web.1")), "web")
    assert (status.deleted, status.version) == (True, 2)
    assert len(status.replicas) == 1
    assert rows.deployment_status(view(), "web") is None


def test_deployment_row_counts_expected_and_healthy_replicas() -> None:
    fleet = view(
        signed(builders.deployment()),
        **assigned("web/web.1", "web/web.2"),
        **reporting("web/web.1"),
    )
    (summary,) = rows.deployment_rows(fleet)
    assert (summary.name, summary.expected, summary.healthy) == ("web", 2, 1)


def with_connectivity(state: str, reason: str = "reported by n2") -> dict[str, object]:
    """Return a connection state for n1."""
    return {"connectivity": {"n1": neighbours.Connectivity(state=state, reason=reason)}}


def test_connectivity_determines_the_device_state() -> None:
    for state in ("leaving", "partitioned", "relayed", "dead", "cut from hub"):
        fleet = view(**with_connectivity(state))
        row = rows.node_row(fleet, fleet.statuses["n1"])
        assert (row.state, row.reason) == (state, "reported by n2")
    fleet = view(**with_connectivity("heard", ""))
    row = rows.node_row(fleet, fleet.statuses["n1"])
    assert (row.state, row.reason) == ("ready", "")


def test_revoked_overrides_connectivity() -> None:
    fleet = view(signed(builders.revocation(devices=(N1.id,))), **with_connectivity("dead"))
    assert rows.node_row(fleet, fleet.statuses["n1"]).state == "revoked"


def test_unknown_replica_names_the_connection_state_of_its_device() -> None:
    offline = {N1.id: devices.DevicePresence(is_online=False, at=NOW)}
    reports = {N1.id: received_report(N1, replicas=(builders.status("web/web.1"),))}
    signals = devices.LivenessData(reports=reports, presence=offline)
    statuses = devices.device_statuses(ledger_of(enrolled(N1, N2)), signals, NOW)
    (row,) = rows.replica_rows(view(statuses=statuses, **with_connectivity("relayed")))
    assert row.state == "unknown"
    assert row.reason == "n1 is relayed; it was running when last heard from"


def with_dead_n1(*envelopes: bytes) -> FleetView:
    """Return a fleet in which n1 is dead, but its broker connection is still open."""
    return with_two_replicas(*envelopes, **with_connectivity("dead"))


def with_two_replicas(*envelopes: bytes, **changes: object) -> FleetView:
    """Return a fleet in which n1 and n2 each run a replica of web."""
    ledger = ledger_of((*enrolled(N1, N2), *envelopes))
    slots = {N1: "web/web.1", N2: "web/web.2"}
    reports = {
        each.id: received_report(each, replicas=(builders.status(slot),))
        for each, slot in slots.items()
    }
    current = devices.device_statuses(ledger, devices.LivenessData(reports=reports), NOW)
    return view(*envelopes, statuses=current, **changes)


def test_replica_on_a_dead_device_is_unhealthy_while_still_connected() -> None:
    first, second = rows.replica_rows(with_dead_n1(signed(builders.deployment())))
    assert (first.state, first.healthy) == ("unknown", False)
    assert first.reason == "n1 is dead; it was running when last heard from"
    assert (second.state, second.healthy) == ("running", True)


def test_explains_why_no_neighbour_can_take_over() -> None:
    ports = (Port(container=80, host=8080),)
    web = builders.workload(replicas=2, ports=ports, failover="available")
    first, _ = rows.replica_rows(with_dead_n1(signed(builders.deployment(workloads=(web,)))))
    assert first.reason.endswith(
        "; no device can take it over: n2: port 8080/tcp is taken by web/web.2"
    )


def test_explains_why_a_replica_cannot_leave_a_drained_device() -> None:
    """`drain --wait` would otherwise wait without explanation."""
    ports = (Port(container=80, host=8080),)
    web = builders.workload(replicas=2, ports=ports, failover="available")
    deployment = signed(builders.deployment(workloads=(web,)))
    drained = signed(builders.node(N1, scheduling="drained"))
    first, _ = rows.replica_rows(with_two_replicas(deployment, drained, **assigned("web/web.1")))
    why = "n2: port 8080/tcp is taken by web/web.2"
    assert first.reason == f"no device can take it over: {why}"


def test_takeover_reasons_are_truncated_at_a_large_site() -> None:
    members = [Device(f"n{number}") for number in range(1, 7)]
    web = builders.workload(replicas=6, require={"role": "web"}, failover="available")
    ledger = ledger_of((*enrolled(*members), signed(builders.deployment(workloads=(web,)))))
    reports = {
        each.id: received_report(each, replicas=(builders.status(f"web/web.{number}"),))
        for number, each in enumerate(members, 1)
    }
    current = devices.device_statuses(ledger, devices.LivenessData(reports=reports), NOW)
    first, *_ = rows.replica_rows(
        view(ledger=ledger, statuses=current, **with_connectivity("dead"))
    )
    assert first.reason.endswith("n4: needs label role=web; and 2 more")


def test_neighbour_rows_have_the_path_and_are_filtered_by_site() -> None:
    reports = Neighbour(device=N2.id, name="n2", state="alive", path="peer")
    by_name = {N1.id: received_report(N1, neighbours=(reports,))}
    fleet = devices.device_statuses(
        ledger_of(enrolled(N1, N2)), devices.LivenessData(reports=by_name), NOW
    )
    (row,) = mesh_rows.mesh_connectivity_rows(view(statuses=fleet))
    assert (row.node, row.peer, row.state, row.path) == ("n1", "n2", "alive", "peer")
    assert mesh_rows.mesh_connectivity_rows(view(statuses=fleet), row.site) == (row,)
    assert mesh_rows.mesh_connectivity_rows(view(statuses=fleet), "elsewhere") == ()


def test_cost_per_deployment_row_is_independent_of_fleet_size() -> None:

    def work(deployments: int, size: int) -> int:
        documents = (signed(builders.deployment(f"d{e}")) for e in range(deployments))
        one = view().statuses["n1"]
        fleet = view(*documents, statuses={f"n{each}": one for each in range(size)})
        return call_count.count_calls(lambda: rows.deployment_rows(fleet))

    assert work(3, 50) - work(1, 50) == work(3, 5) - work(1, 5)


def test_a_waiting_replica_reports_that_its_device_cannot_read_the_revision() -> None:
    def reason(schema: int, **fields: object) -> str:
        document = builders.deployment("web", workloads=(builders.workload("web", **fields),))
        reports = {N1.id: received_report(N1, schemas=schemas.encode_capabilities(schema))}
        liveness = devices.LivenessData(reports=reports)
        statuses = devices.device_statuses(ledger_of(enrolled(N1, N2)), liveness, NOW)
        fleet = view(signed(document), statuses=statuses, **assigned("web/web.1"))
        (row,) = rows.replica_rows(fleet)
        return row.reason

    assert "cannot read" in reason(10, networks=("default",))
    assert "cannot read" not in reason(11, networks=("default",))
    assert "cannot read" not in reason(10)


@pytest.mark.parametrize("offline", [("n1",), ("n1", "n3")])
def test_no_promotion_is_advised_while_devices_reconnect_to_a_restarted_hub(offline) -> None:
    site = Site()
    site.lose(*offline)
    site.state.broker_since = NOW
    row = site.row(DB)
    assert row.state == "unknown"
    assert PROMOTE not in repr((row.reason, conditions.find(row, conditions.ADVICE)))
    (later,) = rows.replica_rows(site.state.view(NOW + devices.RECONNECT_TIMEOUT))
    assert PROMOTE in later.reason


def test_a_replica_without_a_device_also_waits_for_reconnecting_devices() -> None:
    site = Site()
    site.lose("n1", "n3")
    site.delete()
    site.deploy(replicated("redis"))
    assert not site.row(REDIS).node
    assert PROMOTE in site.row(REDIS).reason
    site.state.broker_since = NOW
    assert PROMOTE not in repr(site.row(REDIS))
