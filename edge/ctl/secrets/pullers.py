"""Which devices may fetch images from a registry, and so need its login.

Signed words decide, as for secrets (`edge.ctl.secrets.recipients`): every device where
operators let such a workload run, stand-ins included, so that no move waits for a
login. What a device says of itself keeps it from no login, and brings it to none: the
workload's other conditions hold.
"""

from collections.abc import Iterable

import msgspec

from edge import placement
from edge.ctl.fleet.approval import Device
from edge.documents import Deployment
from edge.model import Workload
from edge.names import FACT_PREFIX
from edge.registry import access


def places(deployments: Iterable[Deployment]) -> tuple[str, ...]:
    """Return all that logins for the images of deployments may be for, sorted."""
    found = {
        place
        for each in deployments
        for workload in each.workloads
        for image in workload.images
        for place in access.places(image.reference)
    }
    return tuple(sorted(found))


def pullers(
    deployments: Iterable[Deployment], name: str, devices: Iterable[Device]
) -> tuple[Device, ...]:
    """Return the devices that may run an image that the login for ``name`` is for."""
    asking = [
        _without_facts(workload)
        for each in deployments
        for workload in each.workloads
        if any(name in access.places(image.reference) for image in workload.images)
    ]
    return tuple(
        device
        for device in devices
        if any(
            placement.eligible(each, site=device.site, labels=device.labels) is None
            for each in asking
        )
    )


def _without_facts(workload: Workload) -> Workload:
    require = {
        key: value
        for key, value in workload.require.items()
        if not key.startswith(FACT_PREFIX)
    }
    every = "*" if workload.every.startswith(FACT_PREFIX) else workload.every
    return msgspec.structs.replace(workload, require=require, every=every)
