"""Determines which devices may pull from a registry, and so need its login.

As for secrets (`edge.ctl.secrets.recipients`), only signed documents decide. Every
device on which operators allow such a workload gets the login, including standbys, so
that failover never waits for one. Facts that a device reports about itself are ignored;
the workload's other conditions apply.
"""

from collections.abc import Iterable

import msgspec

from edge import placement
from edge.ctl.fleet.approval import MemberDevice
from edge.documents import Deployment
from edge.model import Workload
from edge.names import FACT_PREFIX
from edge.registry import access


def login_prefixes(deployments: Iterable[Deployment]) -> tuple[str, ...]:
    """Return each registry and path prefix whose login the images could use, sorted."""
    prefixes = {
        place
        for each in deployments
        for workload in each.workloads
        for image in workload.images
        for place in access.login_prefixes(image.reference)
    }
    return tuple(sorted(prefixes))


def devices_needing_login(
    deployments: Iterable[Deployment], name: str, devices: Iterable[MemberDevice]
) -> tuple[MemberDevice, ...]:
    """Return the devices that may run an image covered by the login for ``name``."""
    workloads = [
        _without_facts(workload)
        for each in deployments
        for workload in each.workloads
        if any(name in access.login_prefixes(image.reference) for image in workload.images)
    ]
    return tuple(
        device
        for device in devices
        if any(
            placement.eligible(each, site=device.site, labels=device.labels) is None
            for each in workloads
        )
    )


def _without_facts(workload: Workload) -> Workload:
    require = {
        key: value for key, value in workload.require.items() if not key.startswith(FACT_PREFIX)
    }
    every = "*" if workload.every.startswith(FACT_PREFIX) else workload.every
    return msgspec.structs.replace(workload, require=require, every=every)
