"""The values that the workloads at a site get for their ``@{key}`` placeholders."""

from collections.abc import Sequence

from msgspec import Struct

from edge import substitution
from hub.dashboard.model.devices import DeviceSummary
from hub.dashboard.model.snapshot import DashboardSnapshot


class SiteValue(Struct, frozen=True, kw_only=True):
    """One text of one key."""

    deployment: str
    key: str
    text: str
    devices: Sequence[str]
    """The devices that get this text; empty if the key has no other at the site."""


def list_site_values(
    snapshot: DashboardSnapshot, devices: Sequence[DeviceSummary]
) -> list[SiteValue]:
    """Return the values in each deployment's target revision, as its devices resolve them."""
    targets = snapshot.rollouts.fleet.targets.deployments
    users: dict[tuple[str, str], dict[str, set[str]]] = {}
    for device in devices:
        for row in (each.row for each in device.replicas if each.row.deployment in targets):
            workload = targets[row.deployment].workloads_by_name.get(row.workload)
            values = substitution.device_values(workload, device) if workload else {}
            for key in values.keys() - {substitution.SITE_LABEL, substitution.NODE_LABEL}:
                texts = users.setdefault((row.deployment, key), {})
                texts.setdefault(values[key], set()).add(device.name)
    rows = []
    for (name, key), texts in sorted(users.items()):
        for text, own in sorted(texts.items()):
            listed = sorted(own) if len(texts) > 1 else []
            rows.append(SiteValue(deployment=name, key=key, text=text, devices=listed))
    return rows
