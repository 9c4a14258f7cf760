"""Summarises each site for `edgectl get sites`, `describe site` and the site's page."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

from msgspec import Struct

from edge.api.nodes import NodeRow, ReplicaRow
from edge.health.backups import last_backup_time
from edge.status import site_settings
from edge.status.running_revisions import running_number
from edge.trust import Ledger

SiteState = Literal["no devices", "pending", "closed", "offline", "online"]


class SiteSummary(Struct, frozen=True, kw_only=True):
    """A site's signed settings, and what its devices last reported."""

    name: str
    state: SiteState
    """Whether the hub reaches the site; it says nothing about the health of replicas."""
    settings: Mapping[str, str]
    values: Mapping[str, str]
    devices: Mapping[str, str]
    """Name → state, without the revoked devices."""
    online: int
    revisions: Mapping[str, list[int]]
    """Deployment → the revisions that run here; several during an update."""
    holds: Mapping[str, int]
    """Deployment → the revision on which `edgectl rollout hold` keeps this site."""
    last_backup_at: float | None
    """The oldest of its replicas' last backups; 0 if one has none yet, None if none is due."""

    def format_revisions(self) -> str:
        numbers = {name: "+".join(map(str, each)) for name, each in self.revisions.items()}
        return ", ".join(f"{name}:{text}" for name, text in numbers.items())

    def format_holds(self) -> str:
        return ", ".join(f"{name}:{number}" for name, number in self.holds.items())


def summarise_sites(
    ledger: Ledger, sites: Iterable[str], nodes: Iterable[NodeRow], replicas: Iterable[ReplicaRow]
) -> list[SiteSummary]:
    """Return the summaries of ``sites``, sorted by name. The rows may be those of the fleet."""
    devices_by_site = defaultdict[str, list[NodeRow]](list)
    for device in (each for each in nodes if each.state != "revoked"):
        devices_by_site[device.site].append(device)
    replicas_by_site = defaultdict[str, list[ReplicaRow]](list)
    for row in (each for each in replicas if each.wanted or each.state != "unknown"):
        replicas_by_site[row.site].append(row)
    holds = _holds_by_site(ledger)
    summaries = []
    for site in sorted(sites):
        texts = site_settings.read_settings(ledger, site)
        devices = devices_by_site[site]
        backups = (at for at in map(last_backup_time, replicas_by_site[site]) if at is not None)
        summary = SiteSummary(
            name=site,
            state=_state(devices),
            settings={key: texts[key] for key in site_settings.SETTING_KEYS if key in texts},
            values=site_settings.select_values(texts),
            devices={each.name: each.state for each in devices},
            online=sum(each.is_online for each in devices),
            revisions=_running_revisions(ledger, replicas_by_site[site]),
            holds=holds.get(site, {}),
            last_backup_at=min(backups, default=None),
        )
        summaries.append(summary)
    return summaries


def _state(devices: Sequence[NodeRow]) -> SiteState:
    approved = [each for each in devices if each.state != "pending"]
    if not approved:
        return "pending" if devices else "no devices"
    if any(each.is_online for each in approved):
        return "online"
    return "closed" if any(each.state == "closed" for each in approved) else "offline"


def _running_revisions(ledger: Ledger, replicas: Iterable[ReplicaRow]) -> dict[str, list[int]]:
    revisions = defaultdict[str, set[int]](set)
    for row in replicas:
        newest = ledger.deployments.get(row.deployment)
        if number := running_number(row, {newest.version: newest} if newest else {}):
            revisions[row.deployment].add(number)
    return {name: sorted(numbers) for name, numbers in sorted(revisions.items())}


def _holds_by_site(ledger: Ledger) -> dict[str, dict[str, int]]:
    ordered = ledger.holds
    holds: dict[str, dict[str, int]] = {}
    for name, deployment in sorted(ledger.deployments.items()):
        for site, number in (deployment.held_sites | ordered.get(name, {})).items():
            holds.setdefault(site, {})[name] = number
    return holds
