"""A hub's state with two devices, and what the views make of its rows."""

from datetime import UTC, datetime
from typing import Any

from msgspec.structs import replace

from edge import health
from edge.api.alerts import AlertRow
from edge.documents import SiteRecord
from edge.health import FleetRows
from edge.model import Hours, Neighbour, Run, sickness
from edge.tools.ctl import diagnostics
from edge.tools.ctl.diagnostics import LocalState
from edge.tools.ctl.output.findings import Finding
from hub.alerts import detection
from hub.alerts.models import DetectedProblem
from hub.api import health_rows, rollout_rows, rows, secret_delivery
from hub.dashboard.model import snapshot
from hub.dashboard.parts import attention
from hub.fleet.devices import DevicePresence
from hub.intake import decision
from hub.store.state import HubState
from tests.support import builders
from tests.support.builders import HUB, NOW, Device, empty_ledger, enrolled, signed
from tests.support.fleets import received_report

N1, N2 = Device("n1"), Device("n2")
LOCAL = LocalState(
    now=NOW,
    operator="anna",
    key_ends_at=NOW + 300 * builders.DAY,
    certificate_ends_at=NOW + 80 * builders.DAY,
    hub_clock=NOW + 1,
)
SLOT = "web/web.1"
NIGHTLY = Run(at="0 2 * * *")


def hub(*documents: bytes, **changes: Any) -> HubState:
    """Return a hub that has scheduled onto n1 and n2; ``changes`` apply to n1's report."""
    state = HubState(hub=HUB.public, ledger=empty_ledger())
    for each in (*enrolled(N1, N2), *documents):
        verdict = builders.trust.judge(each, state.ledger, NOW)
        assert isinstance(verdict, builders.trust.Accepted)
        state.add_document(verdict)
    state.reports = {N1.id: received_report(N1, **changes), N2.id: received_report(N2)}
    decided = decision.compute_scheduling_decision(state, NOW)
    documents_signed = [decision.sign_document(each, HUB) for each in decided.documents_to_sign]
    decision.apply_scheduling_decision(state, decided, documents_signed)
    state.secret_recipients = secret_delivery.choose_all_recipients(state.view(NOW))
    return state


def disconnect(state: HubState, device: Device) -> None:
    """Mark a device offline, as its MQTT last will does."""
    state.presence[device.id] = DevicePresence(is_online=False, at=NOW)


def site_hours(opened_ago: float) -> SiteRecord:
    """Return a record with ten daily hours, which began ``opened_ago`` seconds before `NOW`."""
    opening = datetime.fromtimestamp(NOW - opened_ago, UTC)
    hours = Hours(opens=f"{opening.minute} {opening.hour} * * *", lasts=36_000.0)
    return builders.site_record(timezone="UTC", hours=hours)


def kill_n1(state: HubState, *replicas: Any) -> None:
    disconnect(state, N1)
    dead = Neighbour(device=N1.id, name="n1", state="dead")
    state.reports[N2.id] = received_report(N2, neighbours=(dead,), replicas=replicas)


def sick_report(cause: str) -> dict[str, Any]:
    """Return the fields with which a device reports that it is sick."""
    problem = sickness.describe(cause, "n1")
    return {"problems": (problem,), "facts": builders.facts(trouble=problem.summary)}


def sick_neighbour(device: Device, cause: str = sickness.Cause.HUNG_DISK) -> Neighbour:
    return Neighbour(device=device.id, name=device.name, state="alive", sickness=cause)


def detected(
    state: HubState, kind: str = "", now: float = NOW, **changes: Any
) -> list[DetectedProblem]:
    """Return what raises or sustains alerts of one kind or all; ``changes`` apply to the rows."""
    fleet = replace(health_rows.collect_rows(state, now), **changes)
    problems = detection.detect(health.find_problems(fleet), fleet)
    return [each for each in problems if kind in {"", each.kind}]


def api_rows(state: HubState, now: float = NOW, **changes: Any) -> FleetRows:
    """Return the rows with the API's devices and rollouts, instead of the hub's cheaper ones."""
    snapshot = rollout_rows.take_rollout_snapshot(state, now)
    return replace(
        health_rows.collect_rows(state, now),
        nodes=rows.paginate_devices(snapshot.fleet, "", 1000).nodes,
        rollouts=[rollout_rows.build_rollout_status(snapshot, e) for e in state.ledger.deployments],
        **changes,
    )


def doctor_findings(fleet: FleetRows, *alerts: AlertRow) -> list[Finding]:
    """Return the warnings and problems of `edgectl doctor`."""
    return [each for each in diagnostics.run_checks(fleet, alerts, LOCAL) if each.level != "ok"]


def hub_with_workload(status: dict[str, Any] | None, **workload: Any) -> HubState:
    """Return a hub with one workload, for which n1 reports ``status``."""
    deployment = builders.deployment(workloads=(builders.workload(**workload),), issued_at=NOW)
    replicas = () if status is None else (builders.status(SLOT, **status),)
    return hub(signed(deployment), replicas=replicas)


def dashboard(state, alerts=()):
    extras = snapshot.DashboardExtras(alerts=alerts)
    return attention.list_items(snapshot.take_snapshot(state, extras, NOW))
