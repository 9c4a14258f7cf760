"""`status`, `doctor`, the alerts and the dashboard agree about each state of a fleet."""

import ast
import inspect
import re
from typing import get_args

import msgspec
import pytest

from edge import health
from edge.api.alerts import AlertKind, Alerts
from edge.api.hub import Event, HubRow
from edge.api.nodes import ReplicaRow
from edge.documents import schemas
from edge.documents.upgrades import UpgradeStatus
from edge.health import Kind
from edge.model import MIB, DeviceProblem, Neighbour, Run, conditions
from edge.model.encryption import EncryptionStatus
from edge.model.jobs import JobStatus
from edge.model.replication import Replicate
from edge.model.sickness import Cause
from edge.services.floating_address import AddressStatus, encode_status
from edge.tools.ctl import diagnostics
from edge.tools.ctl import health_rows as edgectl_rows
from edge.tools.ctl.fleet import overview
from edge.tools.ctl.waiting.upgrade import FleetUpgrade
from edge.upgrades import releases
from edge.util.units import HOUR, MINUTE
from hub.alerts import lifecycle, loop
from hub.api import closed_rows, health_rows
from hub.api.rows import deployment_rows
from hub.dashboard.model import snapshot
from hub.dashboard.pages import router, site_link
from hub.dashboard.parts import attention, headline
from hub.dashboard.parts.times import TimeFormatter
from hub.placement.switch_gate import SiteWait
from hub.placement.switches import Switches
from tests.support import builders, rollout_hub, troubled_fleets
from tests.support.backup_hub import BackupHub, record
from tests.support.builders import DAY, NOW, signed
from tests.support.fleets import received_report
from tests.support.health import (
    LOCAL,
    N1,
    N2,
    NIGHTLY,
    api_rows,
    dashboard,
    detected,
    disconnect,
    doctor_findings,
    hub,
    hub_with_workload,
    kill_n1,
    sick_neighbour,
    sick_report,
    site_hours,
)
from tests.support.rollout_hub import rolled_back
from tests.support.stateful import ReplicatingFleet, primary

FULL = DeviceProblem("disk-full", "the disk of / is full", "remove a volume")
LOST_LINES = conditions.create(conditions.LOG_FORWARDING, "failed", problem="lost lines")


def offline(state, *devices):
    for device in devices:
        disconnect(state, device)
    return state


def dead(*taken_over):
    state = hub_with_workload({})
    kill_n1(state, *taken_over)
    return state


def blocked():
    state = offline(hub_with_workload({}), N1)
    state.reports[N2.id] = received_report(N2, neighbours=(sick_neighbour(N1),))
    return state


def disk(free, *problems):
    return hub(facts=builders.facts(disk=free * MIB, disk_total=8000 * MIB), problems=problems)


def down(state, **status):
    return hub_with_workload({"state": state, "healthy": False, **status})


def failed_runs(run, count):
    job = JobStatus(outcome="failed", ended_at=NOW, done_at=NOW, failures=count)
    return hub_with_workload({"state": "failed", "healthy": False, "job": job}, run=run)


def paused():
    site = rollout_hub.past_canary()
    site.take(builders.control(target=2))
    site.decide()
    return site.state


def switching(code):
    state = hub_with_workload({})
    state.switches = Switches(waits={("web", "home"): SiteWait(code, "waits")})
    return state


def upgrade(state, **order):
    status = UpgradeStatus("package", "amd64", target=1, state=state)
    capabilities = schemas.encode_capabilities(14, "0.6.0", [releases.FEATURE])
    return hub(signed(builders.upgrade(**order)), upgrade=status, schemas=capabilities)


def removed_operator():
    return hub(signed(builders.trusted(2, operators=(builders.operator("next"),))))


def without_broker():
    state = hub_with_workload({})
    state.broker_problem = "timed out"
    return state


def floating(*states, detail=""):
    network = builders.site_network()
    state = hub(signed(network))
    for device, role in zip((N1, N2), states, strict=True):
        feature = encode_status(AddressStatus(network.address, role, detail))
        capabilities = schemas.encode_capabilities(schemas.newest_schema(), "", [feature])
        state.reports[device.id] = received_report(device, schemas=capabilities)
    return state


def revoked_voter(**workload):
    deployment = builders.deployment(workloads=(builders.workload(**workload),))
    documents = (deployment, builders.voters(N1, N2), builders.revocation(devices=(N2.id,)))
    return hub(*map(signed, documents), replicas=(builders.status("web/web.1"),))


def cloned():
    state = hub_with_workload({})
    state.alarms[N1.id] = "two machines use its key"
    return state


def cut_from_hub():
    state = offline(hub_with_workload({}), N1)
    alive = Neighbour(device=N1.id, name="n1", state="alive")
    state.reports[N2.id] = received_report(N2, neighbours=(alive,))
    return state


def one_of_two(**status):
    state = hub_with_workload({}, replicas=2)
    second = builders.status("web/web.2", healthy=False, **status)
    state.reports[N2.id] = received_report(N2, replicas=(second,))
    return state


def without_secret_at_n2():
    deployment = builders.deployment(workloads=(builders.workload(secrets={"a": "/a"}),))
    documents = (builders.node(N1), builders.node(N2), deployment, builders.secret("web/a", N1))
    return hub(*map(signed, documents), replicas=(builders.status("web/web.1"),))


def backups(**status):
    return BackupHub().runs(**status).state


def closed(state, *devices, opened_ago=-HOUR):
    state.add_document(builders.trust.judge(signed(site_hours(opened_ago)), state.ledger, NOW))
    everyone = (builders.Device(name) for name in state.ledger.names)
    return offline(state, *(devices or everyone))


STATES = {
    "healthy": (lambda: hub_with_workload({}), "", ""),
    "no broker": (without_broker, "error", "broker-unreachable"),
    "stopped": (lambda: hub_with_workload(None, replicas=0), "", ""),
    "stopping": (lambda: hub_with_workload({}, replicas=0), "warning", ""),
    "crash loop": (lambda: hub_with_workload({"restarts": 9, "since": NOW}), "error", ""),
    "backing off": (lambda: down("backing-off"), "error", "workload-down"),
    "waiting": (lambda: down("waiting"), "error", "workload-down"),
    "unhealthy": (lambda: down("running"), "error", "workload-down"),
    "no room": (
        lambda: hub_with_workload(None, require={"a": "b"}),
        "error",
        "work-unplaced workload-down",
    ),
    "no match": (
        lambda: hub_with_workload(None, replicas=0, every="a=b"),
        "error",
        "workload-down",
    ),
    "no secret": (
        lambda: hub_with_workload(None, replicas=0, secrets={"a": "/a"}),
        "error",
        "secret-unsealed",
    ),
    "standby without a secret": (without_secret_at_n2, "error", "secret-unsealed"),
    "no voters": (lambda: hub_with_workload({}, failover="strict"), "error", "voter-lost"),
    "revoked voter": (lambda: revoked_voter(failover="strict"), "warning", "voter-lost"),
    "unused revoked voter": (revoked_voter, "notice", ""),
    "lost logs": (
        lambda: hub_with_workload({"conditions": (LOST_LINES,)}),
        "warning",
        "log-forwarding-failed",
    ),
    "job failed": (lambda: failed_runs(NIGHTLY, 1), "error", "job-failed"),
    "function failed once": (lambda: failed_runs(Run(http=8095), 1), "notice", ""),
    "function keeps failing": (lambda: failed_runs(Run(http=8095), 3), "error", "job-failed"),
    "idle device offline": (lambda: offline(hub_with_workload({}), N2), "warning", ""),
    "device offline": (lambda: offline(hub_with_workload({}), N1), "error", "device-gone"),
    "site offline": (lambda: offline(hub(), N1, N2), "warning", ""),
    "closed": (lambda: closed(hub_with_workload({})), "", ""),
    "closed, with an address": (lambda: closed(floating("holding", "standby")), "", ""),
    "closed, with a quorum": (lambda: closed(revoked_voter()), "notice", ""),
    "closed, with an old backup": (
        lambda: closed(backups(last=record(taken_at=NOW - 2 * DAY))),
        "",
        "",
    ),
    "closed, with a fork": (lambda: closed(troubled_fleets.forked()), "error", "data-left-behind"),
    "closed, and stopped": (lambda: closed(hub_with_workload({}, replicas=0)), "", ""),
    "just opened": (lambda: closed(hub_with_workload({}), opened_ago=14 * MINUTE), "", ""),
    "off after its opening": (
        lambda: closed(hub_with_workload({}), opened_ago=15 * MINUTE),
        "error",
        "device-gone",
    ),
    "one device lost at night": (lambda: closed(hub_with_workload({}), N1), "error", "device-gone"),
    "device dead": (dead, "error", "device-gone workload-down"),
    "failed over": (lambda: dead(builders.status("web/web.1", term=2)), "warning", ""),
    "not ready": (
        lambda: hub(facts=builders.facts(trouble="no Podman")),
        "error",
        "device-degraded",
    ),
    "cloned": (cloned, "error", "device-cloned"),
    "cut from hub": (cut_from_hub, "error", "device-degraded"),
    "one of two fails": (lambda: one_of_two(state="backing-off"), "error", "replica-unhealthy"),
    "one of two waits": (lambda: one_of_two(state="waiting"), "error", "replica-unhealthy"),
    "sick": (lambda: hub(**sick_report(Cause.READ_ONLY_DISK)), "error", "device-sick"),
    "locked": (lambda: hub(**sick_report(Cause.LOCKED)), "error", "device-sick"),
    "locked during its boot": (lambda: hub(encryption=EncryptionStatus(is_locked=True)), "", ""),
    "encrypted": (lambda: hub(encryption=EncryptionStatus(has_hub=True)), "", ""),
    "only an operator unlocks": (lambda: hub(encryption=EncryptionStatus()), "notice", ""),
    "blocked": (blocked, "error", "device-sick"),
    "firewall": (lambda: hub(facts=builders.facts(firewall="ufw")), "error", "device-degraded"),
    "fault": (lambda: hub(problems=(DeviceProblem("dns", "fails"),)), "error", "device-degraded"),
    "outdated": (lambda: hub(schemas=("13",)), "error", "device-degraded"),
    "outdated and offline": (lambda: offline(hub(schemas=("13",)), N1), "warning", ""),
    "bad CDI spec": (lambda: hub(facts=builders.facts(cdi_problems=("bad; fix",))), "notice", ""),
    "disk above the threshold": (lambda: disk(900), "", ""),
    "disk low": (lambda: disk(700), "warning", "disk-filling"),
    "disk full": (lambda: disk(3), "error", "disk-filling"),
    "disk full, with its cause": (lambda: disk(3, FULL), "error", "disk-filling"),
    "rollout failed": (rolled_back, "warning", "rollout-failed rollout-stuck"),
    "paused by a failure": (troubled_fleets.paused_by_failure, "warning", "rollout-stuck"),
    "downloading": (troubled_fleets.downloading, "error", "replica-unhealthy"),
    "revision fails": (troubled_fleets.failing, "error", "workload-down"),
    "unapproved device": (troubled_fleets.unapproved, "error", "secret-unsealed work-unplaced"),
    "fork": (troubled_fleets.forked, "error", "data-left-behind"),
    "rollout paused": (paused, "warning", ""),
    "switch waits for a device": (lambda: switching("offline"), "warning", "rollout-stuck"),
    "switch waits for a busy replica": (lambda: switching("busy"), "notice", ""),
    "switch waits for its turn": (lambda: switching("turn"), "", ""),
    "switch blocked": (lambda: switching("blocked"), "error", "rollout-stuck"),
    "upgrade failed": (lambda: upgrade("failed"), "error", "upgrade-failed"),
    "upgrade blocked": (lambda: upgrade("blocked"), "notice", "upgrade-stuck"),
    "upgrade waits for an opening": (lambda: closed(upgrade("pending")), "", ""),
    "upgrade aborted": (lambda: upgrade("failed", action="abort"), "notice", ""),
    "no copy": (lambda: ReplicatingFleet(primary(copies=())).state, "error", "replication-lag"),
    "backed up": (lambda: backups(last=record()), "", ""),
    "backup stale": (lambda: backups(last=record(taken_at=NOW - 2 * DAY)), "error", "backup-stale"),
    "backup failed": (lambda: backups(problem="full"), "warning", "backup-failed"),
    "backup not restored": (lambda: backups(other_history="ab"), "error", "data-left-behind"),
    "address held": (lambda: floating("holding", "standby"), "", ""),
    "address without a standby": (lambda: floating("holding", "no-subnet"), "notice", ""),
    "address without a candidate": (
        lambda: floating("failed", "no-subnet"),
        "error",
        "address-down",
    ),
    "address in use": (lambda: floating("conflict", "standby"), "error", "address-conflict"),
    "address taken later": (
        lambda: floating("holding", "standby", detail="02:00:00:00:00:99"),
        "error",
        "address-conflict",
    ),
    "address held twice": (lambda: floating("holding", "holding"), "warning", "address-conflict"),
    "holder offline": (lambda: offline(floating("holding", "standby"), N1), "warning", ""),
    "operator removed": (removed_operator, "error", "certificate-ending"),
}
"""Name → a hub's state, its worst severity, and the alerts that it raises if it lasts."""


def lasting_alerts(state, **rows):
    current = lifecycle.AlertState()
    for now in (NOW, NOW + DAY):
        current = lifecycle.update_alerts(current, detected(state, **rows), now)
    return tuple(each.row for each in current.alerts.open)


@pytest.mark.parametrize(("build", "severity", "kinds"), STATES.values(), ids=STATES)
def test_all_views_agree(build, severity, kinds):
    state = build()
    rows = api_rows(state)
    needs_attention = severity in {"error", "warning"}
    assert health.find_problems(rows) == health.find_problems(health_rows.collect_rows(state, NOW))

    findings = doctor_findings(rows)
    assert bool(findings) == bool(severity)
    assert any(each.level == "problem" for each in findings) == (severity == "error")

    status = overview.summarise(rows, ())
    items = (*status.problems, *status.devices, *status.deployments, *status.rollouts)
    assert status.ok == all(each.ok for each in items) == (not needs_attention)
    assert bool(dashboard(state)) == needs_attention

    alerts = lasting_alerts(state)
    assert sorted(each.kind for each in alerts) == kinds.split()
    assert doctor_findings(rows, *alerts) == findings
    assert bool(dashboard(state, alerts)) != overview.summarise(rows, alerts).ok


WELL_TABS = ("healthy ·", "ready ·", "done ·", "stopped ·", "closed ·")
WELL_HEADLINES = (" is up.", " is online.", " is deployed.", " is closed.")


def says_all_is_well(html):
    tab, h1 = (re.search(rf"<{e}[^>]*>(.*?)</{e}>", html)[1] for e in ("title", "h1"))
    return tab.startswith(WELL_TABS) or h1.endswith(WELL_HEADLINES)


@pytest.mark.parametrize("has_alerts", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize("build", [each[0] for each in STATES.values()], ids=STATES)
def test_all_pages_agree_with_status(build, has_alerts):
    state = build()
    rows = api_rows(state)
    alerts = lasting_alerts(state) if has_alerts else ()
    status = overview.summarise(rows, alerts)
    taken = snapshot.take_snapshot(state, snapshot.DashboardExtras(alerts=alerts), NOW)

    def render(path):
        html = router.render_page(path, "", taken, NOW).page
        assert not status.stale or 'class="band">' in html, path
        return html

    for path in ("/", "/wall"):
        assert says_all_is_well(render(path)) == status.ok, path
    for path in ("/series", "/charts", "/events", "/enrol"):
        render(path)

    problems = [each for each in health.find_problems(rows) if each.needs_attention]
    troubled = {f"/nodes/{e.name}" for e in status.devices if not e.ok}
    troubled |= {
        f"/deployments/{e.name}" for e in (*status.deployments, *status.rollouts) if not e.ok
    }
    troubled |= {f"/sites/{site}" for each in problems for site in each.sites}
    paths = [f"/nodes/{name}" for name in rows.devices]
    paths += (f"/deployments/{name}" for name in rows.ledger.deployments)
    paths += (f"/sites/{name}" for name in rows.devices_by_site)
    for path in paths:
        if status.stale or path in troubled:
            assert not says_all_is_well(render(path)), path
        elif status.ok and not (status.rollouts and path.startswith("/deployments")):
            assert says_all_is_well(render(path)), path

    clock = TimeFormatter(now=NOW)
    for site in rows.devices_by_site:
        shared = site_link.render_page(site_link.build_page(taken, site, Alerts(), clock), clock)
        assert says_all_is_well(shared) == says_all_is_well(render(f"/sites/{site}"))


def test_every_view_calls_a_closed_site_closed():
    state = closed(hub_with_workload({}))
    status = overview.summarise(api_rows(state), ())
    assert {each.state for each in (*status.devices, *status.deployments)} == {"closed"}
    taken = snapshot.take_snapshot(state, snapshot.DashboardExtras(), NOW)
    for path in ("/", "/wall", "/sites/home", "/nodes/n1", "/deployments/web"):
        html = router.render_page(path, "", taken, NOW).page
        assert "status closed" in html or "badge closed" in html, path
    shared = site_link.build_page(taken, "home", Alerts(), TimeFormatter(now=NOW))
    assert {each.state for each in (*shared.devices, *shared.replicas)} == {"closed"}
    (counts,) = deployment_rows(state.view(NOW))
    assert counts.expected == counts.closed == 1


@pytest.mark.parametrize("name", ["one of two fails", "backing off", "device dead", "no copy"])
def test_an_alert_of_the_day_stays_active_while_its_site_is_closed(name):
    state = STATES[name][0]()
    by_day = {(each.kind, each.subject) for each in detected(state)}
    at_night = detected(closed(state))
    assert by_day <= {(each.kind, each.subject) for each in at_night}
    assert all(each.only_sustains for each in at_night)


def test_an_upgrade_names_the_opening_that_it_waits_for():
    state = closed(upgrade("pending"))
    view = state.view(NOW)
    progress = closed_rows.mark_upgrade(state.plan_upgrade(view.statuses, NOW).progress, view)
    result = FleetUpgrade(target=1).progress(progress, 0.0)
    assert result.state == "running"
    assert any(view.connectivity["n1"].closure.until in line for line in result.lines)


def test_the_views_name_the_holder_of_a_floating_address():
    state = floating("standby", "holding")
    rows = api_rows(state)
    assert "192.168.1.250 on n2" in overview.format_overview(overview.summarise(rows, ()), 80)
    assert any("192.168.1.250 on n2" in e.text for e in diagnostics.run_checks(rows, (), LOCAL))
    taken = snapshot.take_snapshot(state, snapshot.DashboardExtras(), NOW)
    assert "192.168.1.250 is on n2" in str(router.render_page("/sites/home", "", taken, NOW))


def test_the_dashboard_names_the_site_that_waits_for_its_switch():
    taken = snapshot.take_snapshot(switching("busy"), snapshot.DashboardExtras(), NOW)
    assert [each.badge for each in taken.deployments] == ["busy"]
    assert "site home waits" in str(router.render_page("/deployments/web", "", taken, NOW))


def test_the_headline_is_not_healthy_without_the_broker():
    taken = snapshot.take_snapshot(without_broker(), snapshot.DashboardExtras(), NOW)
    assert headline.fleet_headline(taken).tab == "stale"


def test_a_full_disk_is_reported_once_in_each_view():
    state = disk(3, FULL)
    (alert,) = lasting_alerts(state)
    (finding,) = doctor_findings(api_rows(state), alert)
    (item,) = dashboard(state, (alert,))
    assert [each.text.count("disk") for each in (alert, finding, item)] == [1, 1, 1]
    assert alert.advice == finding.advice == FULL.advice


def test_a_workload_that_keeps_waiting_turns_red_with_its_alert():
    state = down("waiting")
    assert dashboard(state)[0].badge == "busy"
    assert dashboard(state, lasting_alerts(state))[0].badge == "down"


def test_the_headline_counts_a_waiting_replica_as_down_with_its_alert():
    state = down("waiting")
    extras = snapshot.DashboardExtras(alerts=lasting_alerts(state))
    assert headline.fleet_headline(snapshot.take_snapshot(state, extras, NOW)).tab == "1 down"


@pytest.mark.parametrize("has_alerts", [False, True])
def test_a_standby_that_waits_for_its_lease_does_not_hide_the_outage(has_alerts):
    state = hub_with_workload({}, failover="strict")
    kill_n1(state, builders.status("web/web.1", term=2, state="waiting", healthy=False))
    extras = snapshot.DashboardExtras(alerts=lasting_alerts(state) if has_alerts else ())
    taken = snapshot.take_snapshot(state, extras, NOW)
    assert headline.fleet_headline(taken).tab == "1 down"
    assert [e.badge for e in attention.list_items(taken) if "n1" in e.devices] == ["down"]


@pytest.mark.parametrize("has_copy", [True, False])
def test_the_dashboard_expects_the_failover_that_status_does(has_copy):
    fleet = ReplicatingFleet(primary(), replicate=Replicate(failover_after=40))
    n1, n2 = fleet.devices["n1"], fleet.devices["n2"]
    copies = (primary(role="copy", copies=()),) if has_copy else ()
    neighbours = (Neighbour(device=n1.id, name="n1", state="dead"),)
    fleet.disconnect("n1")
    fleet.state.reports[n2.id] = received_report(n2, neighbours=neighbours, data=copies)
    (item,) = (each for each in dashboard(fleet.state) if "n1" in each.devices)
    assert ("40 s" in item.text, "is back" in item.text) == (has_copy, not has_copy)


def test_a_dead_device_is_not_called_harmless_until_its_replica_is_healthy():
    state = dead(builders.status("web/web.1", term=2, state="starting", healthy=False))
    assert not any("No service is down" in each.text for each in dashboard(state))


def test_the_problems_of_a_held_replica_name_the_hold():
    hold = conditions.create(conditions.HOLD, "secret")
    problems = health.find_problems(api_rows(down("waiting", conditions=(hold,))))
    causes = {each.kind: [cause.code for cause in each.causes] for each in problems}
    assert causes == {Kind.WORKLOAD_DOWN: ["secret"], Kind.REPLICA_PENDING: ["secret"]}


@pytest.mark.parametrize("code", ["", "promote", "failed"])
def test_conditions_without_their_values_break_no_view(code):
    kinds = (conditions.EXIT, conditions.ROTATION, conditions.LOG_FORWARDING, conditions.RECOVERY)
    malformed = tuple(conditions.create(kind, code) for kind in (*kinds, conditions.ADVICE, "new"))
    state = down("waiting", conditions=malformed)
    assert not overview.summarise(api_rows(state), ()).ok
    assert all(each.advice for each in doctor_findings(api_rows(state)))
    assert dashboard(state, lasting_alerts(state))


def test_clients_can_read_a_full_condition_whose_device_ids_become_longer_names():
    device = builders.Device("n" * 63)
    ledger = hub(signed(builders.member(device))).ledger
    state = down("waiting", conditions=(conditions.advise(f"{device.id} " * 1000),))
    state.ledger.members[device.id] = ledger.members[device.id]
    encoded = msgspec.json.encode(api_rows(state).replicas)
    row = msgspec.json.decode(encoded, type=list[ReplicaRow])[0]
    assert conditions.suggested_command(row).startswith(device.name)


NEVER_ERRORS = """
HUB_SILENT HUB_RECOVERING HUB_KEYS_NOT_BACKED_UP IMAGE_NOT_REPLICATED MESSAGES_REJECTED NO_DEVICES
DEVICE_UNAVAILABLE DEVICE_LIMITED SITE_UNREACHABLE SITE_TOO_LARGE ADDRESS_STANDBY_MISSING
MIXED_ARCHITECTURES QUORUM_LOST UNUSED_VOTER_GONE ROTATION_UNFINISHED ROLLOUT_STOPPED SWITCH_PENDING
UPGRADE_SKIPPED UPGRADE_PAUSED REVISION_UNVERIFIED DEPLOYMENT_STOPPING NO_REPLICAS
FUNCTION_RUN_FAILED REPLICA_OUTDATED REPLICA_DUPLICATED REPLICA_NOT_EXCLUSIVE RULE_UNMATCHED
VOLUME_DETACHED MOVE_FAILED DRAIN_UNFINISHED MANUAL_UNLOCK
"""
COVERING_ALERTS = {
    Kind.CRASH_LOOP: {"flapping"},
    Kind.REPLICA_UNREACHABLE: {"device-gone", "device-sick", "device-degraded"},
}
"""The errors without an alert of their own → the alerts of which one fires for their cause."""


def test_only_warnings_and_covered_errors_lack_an_alert():
    silent = {each.name for each in Kind if not (each.alert or each in COVERING_ALERTS)}
    assert silent == set(NEVER_ERRORS.split())


@pytest.mark.parametrize("build", [each[0] for each in STATES.values()], ids=STATES)
def test_each_error_of_doctor_reaches_the_receivers(build):
    state = build()
    raised = {each.kind for each in lasting_alerts(state, restarts={"web/web.1 on n1": 9})}
    for problem in health.find_problems(api_rows(state)):
        if problem.severity == "error":
            expected = COVERING_ALERTS.get(problem.kind, {problem.kind.alert})
            if problem.kind.alert == "replica-unhealthy":
                expected |= {"workload-down", "job-failed", "job-missed"}
            assert raised & expected, problem


def collected_fields(*modules):
    """Return the fields of `FleetRows` that these modules pass as keyword arguments."""
    nodes = (node for each in modules for node in ast.walk(ast.parse(inspect.getsource(each))))
    keywords = {node.arg for node in nodes if isinstance(node, ast.keyword)}
    return keywords.intersection(health.FleetRows.__struct_fields__)


WORST_INPUT_OF_EDGECTL = {
    "clock_lead": 3600.0,
    "hub_revisions": {"web": 9, "other": 1},
    "unverified_documents": {"voters/home", "deployment/web"},
    "hubs": (HubRow(address="10.0.0.2", role="silent"),),
    "are_hub_keys_backed_up": False,
    "events": (Event(at=NOW, kind="refused", subject="report", text="", cause="bad-signature"),),
    "rejections": {"report: bad-signature": 1000},
    "detached": ("web/image-data@n1",),
    "series": {"web": ()},
}


def test_what_only_edgectl_collects_causes_no_error():
    """The hub raises the alerts, so it must collect the input of each error itself."""
    hub_fields = collected_fields(health_rows, loop)
    assert collected_fields(edgectl_rows) - hub_fields == WORST_INPUT_OF_EDGECTL.keys()
    problems = health.find_problems(api_rows(hub_with_workload({}), **WORST_INPUT_OF_EDGECTL))
    assert problems
    assert not [each for each in problems if each.severity == "error"]


def test_the_alert_about_a_copied_key_replaces_flapping():
    (alert,) = lasting_alerts(cloned(), reconnects={"n1": 40})
    assert (alert.kind, alert.subjects) == ("device-cloned", ("n1",))
    assert "revoke n1" in alert.advice


def test_a_replica_that_keeps_restarting_raises_one_alert():
    state = one_of_two(state="backing-off", restarts=9)
    alerts = lasting_alerts(state, restarts={"web/web.2 on n2": 9})
    assert [each.kind for each in alerts] == ["flapping"]


def test_every_kind_of_alert_has_a_problem():
    assert {each.alert for each in Kind if each.alert} == set(get_args(AlertKind))
