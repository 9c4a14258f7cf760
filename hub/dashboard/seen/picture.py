"""One picture of the fleet, folded once for everybody who looks at it.

Pages are cut from it without looking at thousands of devices again. Whoever serves them
makes a new one when something changed, and no more often than it can afford.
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
    """What is on the pages and not in the hub's state."""

    version: str = ""
    """Of the hub."""
    url: str = ""
    hubs: tuple[HubRow, ...] = ()
    """Who leads and who follows, where there are several."""
    zone: tzinfo = UTC
    """The hub's time zone."""
    events: tuple[Event, ...] = ()
    """The newest, oldest first."""
    alerts: tuple[AlertRow, ...] = ()
    """What is wrong now, oldest first."""
    measurements: History | None = None
    """A day of what devices measured."""


class Picture(Struct, frozen=True, kw_only=True):
    """The fleet as the pages show it."""

    fleet: str
    folded_at: float
    rollouts: rollout_rows.View
    """What a single device or rollout is told from."""
    backdrop: Backdrop = field(default_factory=Backdrop)
    known_at: float = 0.0
    """When it is known who is away; 0.0 if it is."""
    listens_since: float = 0.0
    """Since when the hub hears devices; infinite while it does not."""
    asks_for: str = ""
    """What a restored hub asks the devices for."""
    devices: Mapping[str, DeviceLine] = field(default_factory=dict)
    replicas: Mapping[str, Replica] = field(default_factory=dict)
    """By slot."""
    deployments: tuple[DeploymentLine, ...] = ()
    jobs: tuple[JobLine, ...] = ()
    losses: Sequence[Loss] = ()
    """What neighbours settled among themselves, the newest first."""
    tokens: tuple[VoucherRow, ...] = ()
    passing: frozenset[int] = frozenset()
    """Ports of the relay where two sites hear each other."""
    quiet: Mapping[str, float] = field(default_factory=dict)
    """Sites at which somebody works, and until when."""

    @property
    def waiting(self) -> tuple[DeviceLine, ...]:
        """Return the devices that wait to be let in."""
        return tuple(each for each in self.devices.values() if each.word == "pending")


def fold(state: State, backdrop: Backdrop, now: float) -> Picture:
    """Return the picture of a fleet as of ``now``."""
    seen = rollout_rows.view(state, now)
    words = lines.words(seen.fleet)
    found = replicas.fold(rows.replicas(seen.fleet), words)
    return Picture(
        fleet=state.ledger.fleet,
        folded_at=now,
        backdrop=backdrop,
        known_at=devices.known_at(state.ledger, state.signals),
        listens_since=state.listens_since,
        asks_for=state.recovery.said,
        devices=lines.fold(seen.fleet, words, found),
        replicas=found,
        deployments=deployments.fold(
            state.ledger.deployments, found.values(), state.courses
        ),
        jobs=jobs.fold(state.ledger.deployments, found.values()),
        losses=losses.fold(backdrop.events),
        tokens=enrolment.vouchers(state.ledger),
        quiet=state.ledger.quiet(now),
        passing=state.passing,
        rollouts=seen,
    )
