"""The values that the workloads at a site get for their ``@{key}`` placeholders."""

from collections.abc import Sequence

from msgspec import Struct

from edge.model import Workload, substitution
from hub.dashboard.model.devices import DeviceSummary
from hub.dashboard.model.snapshot import DashboardSnapshot


class SiteValue(Struct, frozen=True, kw_only=True):
    """One value that a ``@{key}`` placeholder has at a site."""

    deployment: str
    key: str
    text: str
    devices: Sequence[str]
    """The devices that get this text; empty if the key has no other at the site."""


def list_site_values(
    snapshot: DashboardSnapshot, devices: Sequence[DeviceSummary]
) -> list[SiteValue]:
    """Return the placeholder values of each deployment's target revision on these devices."""
    targets = snapshot.rollouts.fleet.targets.deployments
    users: dict[tuple[str, str], dict[str, set[str]]] = {}
    for device in devices:
        for row in (each.row for each in device.replicas if each.row.deployment in targets):
            workload = targets[row.deployment].workloads_by_name.get(row.workload)
            if workload is None:
                continue
            for key, text in _values_on_device(workload, device):
                texts = users.setdefault((row.deployment, key), {})
                texts.setdefault(text, set()).add(device.name)
    rows = []
    for (name, key), texts in sorted(users.items()):
        for text, own in sorted(texts.items()):
            listed = sorted(own) if len(texts) > 1 else []
            rows.append(SiteValue(deployment=name, key=key, text=text, devices=listed))
    return rows


def _values_on_device(workload: Workload, device: DeviceSummary) -> list[tuple[str, str]]:
    """Return the ``@{key}`` placeholders that a workload uses on a device, as (key, value).

    The built-in keys for the site and the device are left out. A key can appear twice at a site
    that `rollout hold` keeps on a revision: the container keeps the old value, while an alert limit
    gets the new one.
    """
    built_in = {substitution.SITE_LABEL, substitution.NODE_LABEL}
    program = substitution.device_values(workload, device)
    settings = substitution.site_texts(workload.site_values, device.site, device.site_values)
    return [each for each in (*program.items(), *settings.items()) if each[0] not in built_in]
