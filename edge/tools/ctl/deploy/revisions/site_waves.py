"""Assigns whole sites to the waves of a rollout with ``waves_by = "site"``.

Counts and percentages choose among the sites that already run the deployment. Sites that can test
the most workloads go first, then those without a fault, in the order of a hash of their name.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from edge.manifest import WaveDraft
from edge.rollout.shapes import WHOLE, Wave
from edge.rollout.waves import lot

MAX_NAMES_PER_WAVE = 1024  # `edge.rollout.shapes.Wave`


class RolloutDevice(NamedTuple):
    """A device that will run the deployment."""

    name: str
    site: str
    labels: Mapping[str, str]
    is_running: bool
    """Whether the device already runs a replica of the deployment."""
    workloads: frozenset[str] = frozenset()
    is_online: bool = True
    is_failing: bool = False
    """Whether the device is outdated or lost, or one of the deployment's replicas fails on it."""
    watched_count: int = 0
    """How many of its workloads have a rule in ``fail_on``."""
    site_values: Mapping[str, str] = frozendict()

    def has_label(self, key: str, value: str) -> bool:
        """Return whether a wave's selector matches the device; the key ``site`` is its site."""
        return value == (self.site if key == "site" else self.labels.get(key))


class SiteWaveBuilder:
    """Builds a rollout's waves one by one, and tracks which sites are already in a wave."""

    def __init__(self, deployment: str, fleet: Iterable[RolloutDevice]) -> None:
        self._deployment = deployment
        self._devices: dict[str, list[RolloutDevice]] = {}
        for device in sorted(fleet, key=lambda each: each.name):
            self._devices.setdefault(device.site, []).append(device)
        self._ranked = sorted(self._devices, key=self._rank)
        self.named: set[str] = set()
        self.waves: list[Wave] = []

    def add(self, draft: WaveDraft) -> str:
        """Append a wave, unless it adds no site; return an error message, or ""."""
        if draft.is_whole:
            self.waves.append(Wave(share=WHOLE))
            return ""
        chosen = self._with_label(*draft.label) if draft.label else self._next_sites(draft)
        if draft.label and not chosen:
            why = f"no device that runs {self._deployment} has that label"
            return f"cannot have a wave {'='.join(draft.label)}: {why}; see `edgectl plan`"
        new = [site for site in chosen if site not in self.named]
        if len(new) > MAX_NAMES_PER_WAVE:
            problem = f"cannot name {len(new)} sites in one wave (limit: {MAX_NAMES_PER_WAVE})"
            return f"{problem}; add a smaller wave before it"
        if new:
            self.named.update(new)
            self.waves.append(Wave(nodes=self._reporters(new), sites=tuple(sorted(new))))
        return ""

    def _with_label(self, key: str, value: str) -> list[str]:
        return [s for s in self._ranked if any(e.has_label(key, value) for e in self._devices[s])]

    def _next_sites(self, draft: WaveDraft) -> list[str]:
        running = [s for s in self._ranked if any(each.is_running for each in self._devices[s])]
        candidates = running or self._ranked
        total = draft.count or (len(candidates) * draft.share + WHOLE - 1) // WHOLE
        free = [site for site in candidates if site not in self.named]
        return free[: max(0, total - len(self.named))]

    def _reporters(self, sites: Sequence[str]) -> tuple[str, ...]:
        """Return the devices whose health reports open the next wave."""
        devices = [each for site in sites for each in self._devices[site]]
        online = [each for each in devices if each.is_online] or devices
        return tuple(sorted(each.name for each in online[:MAX_NAMES_PER_WAVE]))

    def _rank(self, site: str) -> tuple[int, bool, bool, int, str]:
        devices = self._devices[site]
        working = [each for each in devices if each.is_online and not each.is_failing]
        workloads = {name for each in working for name in each.workloads}
        is_partial = len(working) < len(devices)
        is_failing = any(each.is_failing for each in devices)
        return -len(workloads), is_partial, is_failing, lot(self._deployment, site), site
