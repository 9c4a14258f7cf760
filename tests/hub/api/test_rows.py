import msgspec

from edge import placement
from edge.api.deployments import Expected, FailureRow
from edge.documents import Deployment, schemas
from edge.model import Facts, Failure, Neighbour, Port
from edge.placement import Placement
from edge.trust import Ledger
from hub.api import rows
from hub.fleet import devices, neighbours
from hub.store.state import FleetView
from tests.support import builders, steps
from tests.support.builders import NOW, Device, enrolled, ledger_of, signed
from tests.support.fleets import heard, shelf_of, standings

N1, N2 = Device("n1"), Device("n2")
PS = "deployment workload replica revision node site state healthy address since"
NODES = "name id site labels state address revisions last_seen"


def view(*envelopes: bytes, **changes: object) -> FleetView:
    """Devices n1 and n2, n1 reporting; ``assigned`` slots are n1's."""
    base = (*enrolled(N1, N2), *envelopes)
    ledger: Ledger = ledger_of(base)
    fields: dict[str, object] = {
        "ledger": ledger,
        "cache": shelf_of(*base),
        "statuses": standings(ledger, N1),
        "assignments": {},
        "placement": Placement(places={}),
        "sealed": devices.sealed_secrets(ledger),
        "alarms": {},
    }
    return FleetView(**{**fields, **changes})


def reporting(*slots: str, **changes: object) -> dict[str, object]:
    """Standings in which n1 reports replicas."""
    ledger = ledger_of(enrolled(N1, N2))
    replicas = tuple(builders.status(slot, **changes) for slot in slots)
    said = {N1.id: heard(N1, replicas=replicas, address="10.0.0.1")}
    return {"statuses": devices.device_statuses(ledger, devices.DeviceSignals(reports=said), NOW)}


def assigned(*slots: str) -> dict[str, object]:
    """Assignments in which n1 has slots."""
    replicas = tuple(builders.place(slot) for slot in slots)
    return {"assignments": {N1.id: builders.assignment(N1, replicas=replicas)}}


def unplaced(deployment: Deployment) -> dict[str, object]:
    """A placement of a deployment on no device at all."""
    return {"placement": placement.assign([deployment], [], {})}


def test_the_first_releases_edgectl_reads_what_a_new_device_says() -> None:
    """It refuses a device whose facts have a field more; that stands beside them."""
    new = {"device_marks": "x", "unlimited": ("memory",), "trouble": "no podman"}
    new |= {"firewall": "ufw"}
    said = {N1.id: heard(N1, facts=builders.facts(**new))}
    known = devices.device_statuses(
        ledger_of(enrolled(N1, N2)), devices.DeviceSignals(reports=said), NOW
    )
    row = msgspec.to_builtins(rows.node_row(view(statuses=known), known["n1"]))
    later = {e.field for e in schemas.FEATURE_SCHEMAS if e.shape is Facts}
    assert not later & row["facts"].keys()
    assert later <= new.keys()
    assert {name: row[name] for name in new} == new


def test_a_node_row_begins_with_what_people_see() -> None:
    """`edgectl get nodes -o json` is stable from now on."""
    here = view(**reporting("web/web.1", version=3))
    row = rows.node_row(here, here.statuses["n1"])
    assert list(msgspec.to_builtins(row))[:8] == NODES.split()
    assert (row.name, row.id, row.state) == ("n1", N1.id, "ready")
    assert (row.address, row.revisions) == ("10.0.0.1", {"web": 3})


def test_a_node_row_goes_on_with_what_placement_needs() -> None:
    """`edgectl plan` decides by it."""
    here = view(signed(builders.secret("web/token", N1)), alarms={N1.id: "two"})
    row = rows.node_row(here, here.statuses["n1"])
    assert row.facts.architecture == "amd64"
    assert (row.sealed, row.approved) == (("web/token",), True)
    assert (row.voucher, row.alarm) == ("v1", "two")
    assert rows.node_row(here, here.statuses["n2"]).facts is None


def test_a_replica_row_begins_with_what_people_see() -> None:
    """`edgectl ps -o json` is stable from now on."""
    (row,) = rows.replica_rows(view(**reporting("web/web.1"), **assigned("web/web.1")))
    assert list(msgspec.to_builtins(row))[:10] == PS.split()
    assert row.replica == "web.1"
    assert (row.node, row.site, row.address) == ("n1", "home", "10.0.0.1")
    assert (row.state, row.healthy, row.since) == ("running", True, NOW)


def test_what_is_wanted_and_not_reported_waits() -> None:
    """Right after a deploy nothing has been said yet."""
    (row,) = rows.replica_rows(view(**assigned("web/web.1")))
    assert (row.state, row.healthy, row.revision) == ("waiting", False, 1)


def test_what_a_copied_device_should_run_waits_for_people() -> None:
    """Its reports are not believed: the deploy says why, and so does the device."""
    here = view(**assigned("web/web.1"), alarms={N1.id: "two machines"})
    (row,) = rows.replica_rows(here)
    assert (row.state, row.reason) == ("waiting", "two machines")
    assert rows.node_row(here, here.statuses["n1"]).reason == "two machines"


def test_what_is_reported_and_not_wanted_is_listed() -> None:
    """It is still there until it is gone."""
    (row,) = rows.replica_rows(view(**reporting("old/old.1")))
    assert (row.deployment, row.wanted) == ("old", 0)


def test_what_found_no_place_says_why() -> None:
    """It has no node."""
    (row,) = rows.replica_rows(view(**unplaced(builders.deployment())))
    assert (row.node, row.state) == ("", "waiting")
    assert row.reason.startswith("cannot place web/web.1")


def test_what_a_silent_device_said_is_not_what_is() -> None:
    """Nobody knows whether it still answers."""
    told = reporting("web/web.1")
    ledger = ledger_of(enrolled(N1, N2))
    silent = devices.DeviceSignals(
        reports={N1.id: told["standings"]["n1"].latest},
        presence={N1.id: devices.Presence(is_online=False, at=NOW)},
    )
    (row,) = rows.replica_rows(view(statuses=devices.device_statuses(ledger, silent, NOW)))
    assert (row.state, row.healthy) == ("unknown", False)
    assert "running when last heard from" in row.reason


def test_a_revoked_devices_replicas_are_not_listed() -> None:
    """They are no part of the fleet."""
    gone = signed(builders.revocation(devices=(N1.id,)))
    assert rows.replica_rows(view(gone, **assigned("web/web.1"))) == ()


def test_replicas_are_listed_by_number_and_by_deployment() -> None:
    """web.10 comes after web.2."""
    slots = ("web/web.10", "web/web.2", "db/db.1")
    here = view(**assigned(*slots))
    assert [row.replica for row in rows.replica_rows(here)] == ["db.1", "web.2", "web.10"]
    assert [row.replica for row in rows.replica_rows(here, "db")] == ["db.1"]


def test_a_deployment_says_where_it_should_run_and_does() -> None:
    """What `edgectl deploy` follows."""
    document = builders.deployment()
    here = view(signed(document), **assigned("web/web.1"), **unplaced(document))
    status = rows.deployment_status(here, "web")
    assert (status.version, status.digest) == (1, builders.digest(document))
    assert status.expected == (Expected(slot="web/web.1", node="n1", term=1),)
    assert status.unplaced[0].slot == "web/web.1"
    assert len(status.replicas) == 2


def test_a_deployment_says_where_its_newest_version_fails() -> None:
    """With the sealed last lines; what failed before is history."""
    deployment = signed(builders.deployment(version=2))
    failures = tuple(
        Failure(slot="web/web.1", deployment="web", version=number, reason=f"exit {number}")
        for number in (1, 2)
    )
    said = {N1.id: heard(N1, failures=failures)}
    ledger = ledger_of((*enrolled(N1, N2), deployment))
    told = devices.device_statuses(ledger, devices.DeviceSignals(reports=said), NOW)
    found = rows.deployment_status(view(deployment, statuses=told), "web")
    assert found.failures == (FailureRow(slot="web/web.1", node="n1", reason="exit 2"),)


def test_a_workload_that_no_device_carries_the_label_for_is_told() -> None:
    """It has no slots, and would otherwise look finished."""
    sensor = builders.workload("sensor", every="role=sensor")
    document = builders.deployment("sensor", workloads=(sensor,))
    status = rows.deployment_status(view(signed(document), **unplaced(document)), "sensor")
    (why,) = status.unplaced
    assert (why.slot, why.workload) == ("", "sensor")
    assert why.problem.startswith("cannot place sensor/sensor")


def test_a_deployment_that_ended_is_shown_until_nothing_runs() -> None:
    """`edgectl delete` follows it down; what never was is not found."""
    envelopes = (signed(builders.deployment()), signed(builders.tombstone()))
    status = rows.deployment_status(view(*envelopes, **reporting("web/web.1")), "web")
    assert (status.deleted, status.version) == (True, 2)
    assert len(status.replicas) == 1
    assert rows.deployment_status(view(), "web") is None


def test_deployments_are_told_in_a_line_each() -> None:
    """How many should run, and how many do, at the newest revision."""
    here = view(
        signed(builders.deployment()),
        **assigned("web/web.1", "web/web.2"),
        **reporting("web/web.1"),
    )
    (line,) = rows.deployment_rows(here)
    assert (line.name, line.expected, line.healthy) == ("web", 2, 1)


def linked(word: str, reason: str = "n2 says so") -> dict[str, object]:
    """How n1 is connected."""
    return {"connectivity": {"n1": neighbours.Connectivity(state=word, reason=reason)}}


def test_how_a_device_is_connected_is_its_state() -> None:
    """With who says so."""
    for word in ("leaving", "partitioned", "relayed", "dead", "cut from hub"):
        here = view(**linked(word))
        row = rows.node_row(here, here.statuses["n1"])
        assert (row.state, row.reason) == (word, "n2 says so")
    here = view(**linked("heard", ""))
    row = rows.node_row(here, here.statuses["n1"])
    assert (row.state, row.reason) == ("ready", "")


def test_a_revoked_device_is_revoked_however_it_is_connected() -> None:
    """What counts comes first."""
    here = view(signed(builders.revocation(devices=(N1.id,))), **linked("dead"))
    assert rows.node_row(here, here.statuses["n1"]).state == "revoked"


def test_a_replica_of_a_device_that_is_not_heard_says_how_it_is_connected() -> None:
    """Dead and cut off are not the same to whoever waits for it."""
    silent = {N1.id: devices.Presence(is_online=False, at=NOW)}
    said = {N1.id: heard(N1, replicas=(builders.status("web/web.1"),))}
    signals = devices.DeviceSignals(reports=said, presence=silent)
    standings_now = devices.device_statuses(ledger_of(enrolled(N1, N2)), signals, NOW)
    (row,) = rows.replica_rows(view(statuses=standings_now, **linked("relayed")))
    assert row.state == "unknown"
    assert row.reason == "n1 is relayed; it was running when last heard from"


def lost(*envelopes: bytes) -> FleetView:
    """Both run a replica of web; n1 is dead, and its connection still stands."""
    return both(*envelopes, **linked("dead"))


def both(*envelopes: bytes, **changes: object) -> FleetView:
    """Both run a replica of web."""
    ledger = ledger_of((*enrolled(N1, N2), *envelopes))
    slots = {N1: "web/web.1", N2: "web/web.2"}
    said = {each.id: heard(each, replicas=(builders.status(slot),)) for each, slot in slots.items()}
    now = devices.device_statuses(ledger, devices.DeviceSignals(reports=said), NOW)
    return view(*envelopes, statuses=now, **changes)


def test_a_replica_of_a_dead_device_is_not_healthy_while_its_connection_stands() -> None:
    """What a device without power said last is not what is."""
    first, second = rows.replica_rows(lost(signed(builders.deployment())))
    assert (first.state, first.healthy) == ("unknown", False)
    assert first.reason == "n1 is dead; it was running when last heard from"
    assert (second.state, second.healthy) == ("running", True)


def test_a_replica_that_nobody_can_take_over_says_why() -> None:
    """Each neighbour that is left has its reason."""
    ports = (Port(container=80, host=8080),)
    web = builders.workload(replicas=2, ports=ports, failover="available")
    first, _ = rows.replica_rows(lost(signed(builders.deployment(workloads=(web,)))))
    assert first.reason.endswith(
        "; no device can take it over: n2: port 8080/tcp is taken by web/web.2"
    )


def test_a_replica_that_cannot_leave_a_drained_device_says_why() -> None:
    """`drain --wait` would wait in silence."""
    ports = (Port(container=80, host=8080),)
    web = builders.workload(replicas=2, ports=ports, failover="available")
    deployment = signed(builders.deployment(workloads=(web,)))
    drained = signed(builders.node(N1, scheduling="drained"))
    first, _ = rows.replica_rows(both(deployment, drained, **assigned("web/web.1")))
    why = "n2: port 8080/tcp is taken by web/web.2"
    assert first.reason == f"no device can take it over: {why}"


def test_a_large_site_names_a_few_that_cannot_take_a_replica_over() -> None:
    """Each row would hold hundreds of sentences, and the answer none of the rows."""
    members = [Device(f"n{number}") for number in range(1, 7)]
    web = builders.workload(replicas=6, require={"role": "web"}, failover="available")
    ledger = ledger_of((*enrolled(*members), signed(builders.deployment(workloads=(web,)))))
    said = {
        each.id: heard(each, replicas=(builders.status(f"web/web.{number}"),))
        for number, each in enumerate(members, 1)
    }
    now = devices.device_statuses(ledger, devices.DeviceSignals(reports=said), NOW)
    first, *_ = rows.replica_rows(view(ledger=ledger, statuses=now, **linked("dead")))
    assert first.reason.endswith("n4: needs label role=web; and 2 more")


def test_who_hears_whom_is_listed_by_site_with_the_way_it_takes() -> None:
    """As each device said it last: two may see each other differently."""
    said = Neighbour(device=N2.id, name="n2", state="alive", path="peer")
    known = {N1.id: heard(N1, neighbours=(said,))}
    fleet = devices.device_statuses(
        ledger_of(enrolled(N1, N2)), devices.DeviceSignals(reports=known), NOW
    )
    (row,) = rows.neighbour_rows(view(statuses=fleet))
    assert (row.node, row.peer, row.state, row.path) == ("n1", "n2", "alive", "peer")
    assert rows.neighbour_rows(view(statuses=fleet), row.site) == (row,)
    assert rows.neighbour_rows(view(statuses=fleet), "elsewhere") == ()


def test_a_deployment_more_is_no_further_look_at_the_fleet() -> None:
    """Its line costs the same, however many devices there are."""

    def work(deployments: int, size: int) -> int:
        made = (signed(builders.deployment(f"d{e}")) for e in range(deployments))
        one = view().statuses["n1"]
        here = view(*made, statuses={f"n{each}": one for each in range(size)})
        return steps.taken(lambda: rows.deployment_rows(here))

    assert work(3, 50) - work(1, 50) == work(3, 5) - work(1, 5)
