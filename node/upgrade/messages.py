"""The files through which the daemon and the updater communicate.

The two may be of different releases, so fields are only ever added, and unknown ones are ignored.
"""

from typing import Literal

from msgspec import Struct

from edge.documents.upgrades import Release

Phase = Literal["idle", "staged", "trial", "control", "committed", "failed"]
"""``control`` follows a rollback whose cause may lie outside the device, such as a hub outage."""
NETWORK_KINDS = frozenset({"tunnel-traffic"})
"""The kinds of fault whose cause may be a neighbour or the LAN."""


class Health(Struct, frozen=True, kw_only=True):
    """What works on the device. The daemon writes it every few seconds during a trial."""

    pid: int = 0
    written_at: float = 0.0
    """Seconds since boot."""
    hub: Literal["", "proxy", "direct"] = ""
    """How the daemon is connected to the hub; "" if it is not."""
    neighbours: int = 0
    """How many devices of the site it can reach."""
    is_hub_proxy: bool = False
    """Whether it accepts the connections of neighbours that have no uplink."""
    replicas: dict[str, bool] = {}
    """``REPLICA revision N`` → whether it is healthy, for the long-running replicas it owns."""
    problem: str = ""
    """Why it cannot run containers or use its state folder; "" if it can."""
    can_download: bool = False
    """Whether it has downloaded a part of a release since it started."""
    faults: dict[str, str] | None = None
    """Kind → summary of each capability that it lacks. None if Tutti 0.3.0 wrote the file."""
    tunnels: dict[str, bool] = {}
    """Online neighbour, or any other site → whether its tunnel works. Empty before Tutti 0.5.0."""
    syncs: dict[str, bool] = {}
    """Replicated volume → whether it syncs with an online neighbour. Empty likewise."""
    is_locked: bool = False


class Request(Struct, frozen=True, kw_only=True):
    """The daemon's request. The updater takes the release from the signed upgrade on disk."""

    id: str
    action: Literal["stage", "activate", "reboot"]
    target: int = 0
    is_revert: bool = False
    baseline: Health = Health()
    """The health before the switch, which the new release must match."""


class Record(Struct, frozen=True, kw_only=True):
    """The updater's state. Only the updater writes it, and it survives reboots and rollbacks."""

    system: str = ""
    architecture: str = ""
    running: Release | None = None
    """The running release; None if apt or pip installed it."""
    capacity: int = 0
    floor: int = 0
    """Upgrades up to this number are older than the device's first card, and are ignored."""
    version: int = 0
    """The highest version of the signed upgrade that the updater has acted on."""
    target: int = 0
    is_revert: bool = False
    phase: Phase = "idle"
    attempts: int = 0
    failures: int = 0
    """The attempts that failed while the old release works."""
    reason: str = ""
    """Why the last attempt failed."""
    candidate: str = ""
    """The ID of the release that is staged or on trial; "" for one that apt or pip installed."""
    baseline: Health = Health(hub="proxy")
    healthy_for: float = 120.0
    deadline: float = 900.0
    schema: int = 0
    """The newest document schema of the rollback target, and the daemon's limit on trial."""
    revert_problem: str = ""
    """Why the device can never go back to its previous release, or ""."""
    request: str = ""
    """The ID of the last request that the updater has finished."""
    error: str = ""
    """Why that request failed; "" if it succeeded."""

    @property
    def is_checking_health(self) -> bool:
        """Return whether the updater watches the daemon: on trial, or after the rollback."""
        return self.phase in {"trial", "control"}

    def is_for(self, target: int, *, is_revert: bool) -> bool:
        """Return whether the record describes this upgrade, in this direction."""
        return self.target == target and self.is_revert == is_revert
