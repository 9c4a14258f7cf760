"""The input of the alert rules: a fleet snapshot, and event counts per hour."""

from collections.abc import Mapping

from msgspec import Struct, field

from edge.api.blobs import ImageStore
from edge.api.hub import HubStorage
from edge.names import NodeName
from hub.fleet.devices import DeviceStatus
from hub.fleet.neighbours import Connectivity
from hub.keys.links import ShareLink
from hub.rollouts.manager import RolloutState
from hub.store.state import FleetView
from hub.upgrades.models import UpgradePlan

FLAPPING_WINDOW = 3600.0
"""Seconds over which reconnects and restarts are counted."""


class AlertInput(Struct, frozen=True, kw_only=True):
    """The input of the alert rules: fleet state, and the last hour's restarts and reconnects."""

    view: FleetView
    now: float
    rollouts: Mapping[str, RolloutState] = field(default_factory=dict)
    """Deployment name → the latest state of its rollout."""
    stranded: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Deployment name → devices that cannot update until an operator signs a rollout command."""
    reconnects: Mapping[str, int] = field(default_factory=dict)
    """Device name → number of reconnects to the broker."""
    restarts: Mapping[str, int] = field(default_factory=dict)
    """Container restarts in the last hour, keyed by ``"<replica ID> on <device name>"``."""
    just_restarted: frozenset[str] = frozenset()
    """The keys of `restarts` whose count has risen since the previous evaluation."""
    upgrade: UpgradePlan = field(default_factory=UpgradePlan)
    storage: HubStorage = HubStorage()
    image_store: ImageStore = ImageStore()
    config_problem: str = ""
    """Why the hub cannot use ``alerts.toml``."""
    failing_receivers: Mapping[str, str] = field(default_factory=dict)
    """Receiver name → the error of its last delivery."""
    dashboard_problem: str = ""
    """Why the hub cannot open the shared dashboard's port."""
    server_certificates: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    """Owner → start and end of each certificate that the hub cannot renew by itself."""
    share_links: tuple[ShareLink, ...] = ()
    clock_skews: Mapping[str, float] = field(default_factory=dict)
    """Device name → seconds that its clock is ahead."""
    maintenance_sites: frozenset[str] = frozenset()

    def device_connectivity(self, device: DeviceStatus) -> Connectivity:
        """Return a device's connection state."""
        unknown = Connectivity(state="heard" if device.is_reporting else "offline")
        return self.view.connectivity.get(NodeName(device.name), unknown)

    @property
    def approved_devices(self) -> tuple[DeviceStatus, ...]:
        """Return the approved devices that are not revoked, sorted by name."""
        statuses = self.view.statuses.values()
        return tuple(e for e in statuses if e.is_approved and not e.is_revoked)


class HourlyCounters(Struct, frozen=True, kw_only=True):
    """Tracks how much each restart or reconnect counter increased within the last hour.

    A counter that decreases was reset, because its container was replaced or the hub restarted.
    """

    last: Mapping[str, int] = field(default_factory=dict)
    increases: Mapping[str, tuple[tuple[float, int], ...]] = field(default_factory=dict)
    """Device or replica → the time and amount of each counter increase in the last hour."""

    @property
    def counts(self) -> dict[str, int]:
        """Return how much each device's or replica's counter increased in the last hour."""
        return {key: sum(count for _, count in each) for key, each in self.increases.items()}

    def increased_at(self, now: float) -> frozenset[str]:
        """Return the devices or replicas whose counter increased in the update at ``now``."""
        return frozenset(key for key, each in self.increases.items() if each[-1][0] == now)


def update_counters(old: HourlyCounters, counters: Mapping[str, int], now: float) -> HourlyCounters:
    """Record new counter values; a counter's first value is not an increase."""
    increases: dict[str, tuple[tuple[float, int], ...]] = {}
    for key, value in counters.items():
        increase = max(0, value - old.last.get(key, value))
        fresh = ((now, increase),) if increase else ()
        recent = (e for e in old.increases.get(key, ()) if 0 <= now - e[0] < FLAPPING_WINDOW)
        if entries := (*recent, *fresh):
            increases[key] = entries
    return HourlyCounters(last=dict(counters), increases=increases)
