"""Builds the inventory from the devices' last reports and the signed revisions that they name."""

from collections.abc import Iterator
from itertools import islice

from edge.api.inventory import InventoryImage, InventoryPage, InventoryRow
from edge.health import encryption
from edge.model import ReplicaStatus, SystemInfo, substitution
from hub.api import permissions, rows
from hub.fleet.devices import DeviceStatus
from hub.store.state import FleetView

IDLE_STATES = frozenset({"waiting", "pulling", "done", "failed"})
"""The states in which a replica's image does not run. A job that awaits its trigger counts."""
UNKNOWN_SYSTEM = SystemInfo()


def paginate_inventory(view: FleetView, operator_key: str, after: str, limit: int) -> InventoryPage:
    """Return one page of the inventory: the unrevoked devices that an operator may see."""
    visible = (
        device
        for name, device in view.statuses.items()
        if name > after and not device.is_revoked
        if permissions.may_read_device(operator_key, name, view.ledger)
    )
    devices = list(islice(visible, limit + 1))
    return InventoryPage(
        devices=tuple(_inventory_row(view, each) for each in devices[:limit]),
        next=devices[limit - 1].name if len(devices) > limit else "",
    )


def _inventory_row(view: FleetView, device: DeviceStatus) -> InventoryRow:
    facts = device.facts
    reported = device.report.system if device.report else None
    system = reported or UNKNOWN_SYSTEM
    status = device.latest.report.encryption if device.latest else None
    return InventoryRow(
        name=device.name,
        site=device.site,
        state=rows.device_state(device, rows.device_connectivity(view, device)),
        last_seen=device.last_seen,
        board=facts.model if facts else "",
        architecture=facts.architecture if facts else "",
        system=system.os,
        kernel=system.kernel,
        podman=system.podman,
        tutti=device.agent_version,
        reboot_required=reported.needs_reboot if reported else None,
        proxy=system.proxy,
        python=system.python,
        openssl=system.openssl,
        encryption=encryption.summarise_state(device.labels, status),
        unlockers=encryption.list_unlockers(status),
        images=tuple(e for each in device.replicas for e in _images(view, device.site, each)),
    )


def _images(view: FleetView, site: str, status: ReplicaStatus) -> Iterator[InventoryImage]:
    """Yield the inventory entries for the images that a reported replica uses at ``site``.

    An entry has no image name if the hub no longer stores the replica's revision. The same applies
    to an old container that still runs during an update, because reports do not name its revision.
    """
    if status.old_running:  # a report does not name the revision of that container
        yield InventoryImage(replica=status.slot, revision=0)
    if status.state in IDLE_STATES:
        return
    revision = view.cache.history.deployment(status.deployment, status.version)
    workload = revision.workloads_by_name.get(status.workload) if revision else None
    if workload is None:
        yield InventoryImage(replica=status.slot, revision=status.version)
        return
    workload = substitution.with_site_program(workload, site)
    for image in (*workload.program_images, *workload.backup_images):
        yield InventoryImage(
            replica=status.slot,
            revision=status.version,
            image=image.reference,
            tag=image.tag,
            digest=image.digest,
        )
