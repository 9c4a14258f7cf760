"""The fleet snapshot that is built once and shared by all dashboard viewers.

Pages are built from it without walking thousands of devices again. It is rebuilt when
something changes, within a time budget.
"""

from collections.abc import Mapping, Sequence
from datetime import UTC, tzinfo

from msgspec import Struct, field

from edge.api.alerts import AlertRow
from edge.api.hub import Event, HubRow
from edge.api.nodes import VoucherRow
from hub.api import rollout_rows, rows
from hub.dashboard.seen import deployments, jobs, losses, replicas
from hub.dashboard.seen import devices as lines
from hub.dashboard.seen.deployments import DeploymentLine
from hub.dashboard.seen.devices import DeviceLine
from hub.dashboard.seen.jobs import JobLine
from hub.dashboard.seen.losses import Loss
from hub.dashboard.seen.replicas import Replica
from hub.fleet import devices
from hub.keys import enrolment
from hub.store.state import State
from hub.telemetry.history import History


class Backdrop(Struct, frozen=True, kw_only=True):
    """Dashboard data that is not part of the hub's fleet state."""

    version: str = ""
    """The hub's version."""
    url: str = ""
    hubs: tuple[HubRow, ...] = ()
    """The leader and its followers, if there are several hubs."""
    zone: tzinfo = UTC
    """The hub's time zone."""
    events: tuple[Event, ...] = ()
    """The most recent events, oldest first."""
    alerts: tuple[AlertRow, ...] = ()
    """The active alerts, oldest first."""
    measurements: History | None = None
    """The last day of device metrics."""


class Picture(Struct, frozen=True, kw_only=True):
    """The fleet's state, prepared for the dashboard's pages."""

    fleet: str
    folded_at: float
    rollouts: rollout_rows.View
    """The underlying state, for the pages of single devices and rollouts."""
    backdrop: Backdrop = field(default_factory=Backdrop)
    known_at: float = 0.0
    """When the hub will know which devices are offline; 0.0 if it already does."""
    listens_since: float = 0.0
    """When the hub started receiving from devices; infinite while it does not."""
    asks_for: str = ""
    """The data that a restored hub is recovering from the devices."""
    devices: Mapping[str, DeviceLine] = field(default_factory=dict)
    replicas: Mapping[str, Replica] = field(default_factory=dict)
    """By slot."""
    deployments: tuple[DeploymentLine, ...] = ()
    jobs: tuple[JobLine, ...] = ()
    losses: Sequence[Loss] = ()
    """Device failures that neighbours handled, newest first."""
    tokens: tuple[VoucherRow, ...] = ()
    passing: frozenset[int] = frozenset()
    """The UDP relay ports that carry traffic between two sites."""
    quiet: Mapping[str, float] = field(default_factory=dict)
    """Site under maintenance → end time."""

    @property
    def waiting(self) -> tuple[DeviceLine, ...]:
        """Return the devices that await approval."""
        return tuple(each for each in self.devices.values() if each.state == "pending")


def fold(state: State, extras: Backdrop, now: float) -> Picture:
    """Return the dashboard's snapshot as of ``now``."""
    view = rollout_rows.view(state, now)
    states = lines.words(view.fleet)
    slots = replicas.fold(rows.replicas(view.fleet), states)
    return Picture(
        fleet=state.ledger.fleet,
        folded_at=now,
        backdrop=extras,
        known_at=devices.known_at(state.ledger, state.signals),
        listens_since=state.listens_since,
        asks_for=state.recovery.said,
        devices=lines.fold(view.fleet, states, slots),
        replicas=slots,
        deployments=deployments.fold(
            state.ledger.deployments, slots.values(), state.courses
        ),
        jobs=jobs.fold(state.ledger.deployments, slots.values()),
        losses=losses.fold(extras.events),
        tokens=enrolment.vouchers(state.ledger),
        quiet=state.ledger.quiet(now),
        passing=state.passing,
        rollouts=view,
    )
