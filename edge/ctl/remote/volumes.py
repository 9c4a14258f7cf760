"""Lists a fleet's volumes by querying each device, since only devices know them."""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from edge import names
from edge.api.nodes import NodeRow, ReplicaRow, VolumeStatusRow
from edge.ctl.fleet import device_rows
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output import tables, units
from edge.ctl.output.exits import Ended, Exit, not_found
from edge.ctl.remote import inquiry
from edge.legible import few
from edge.placement.left_behind import LeftBehind, detached
from edge.remote.bodies import KeptVolume, KeptVolumes, ListVolumes, OfVolume
from edge.trust import Ledger, authority

PREFIX = "volume/"
"""Distinguishes a volume from a workload in an argument that accepts both."""
LEFT_BEHIND = "left-behind"
NAME = names.NAME.pattern
SPELLING = re.compile(
    rf"(?:{PREFIX})?(?P<of>{NAME})/(?P<volume>{NAME})(?:@(?P<node>{NAME}))?"
)


class VolumeRow(Struct, frozen=True, kw_only=True):
    """A volume on one device: a row of `edgectl volumes -o json`."""

    deployment: str
    volume: str
    node: str
    size: int | None
    """Bytes, None where they were not counted."""
    state: str
    """``in-use``, ``unused``, ``left-behind``, or ``orphaned`` (no deployment)."""
    used_by: tuple[str, ...]
    scope: str
    """The operator scope that owns it, in addition to unscoped operators."""

    @property
    def name(self) -> str:
        """Return the name that commands accept: ``DEPLOYMENT/VOLUME@NODE``."""
        return f"{self.deployment}/{self.volume}@{self.node}"


class Stock(Struct, frozen=True, kw_only=True):
    """The devices' volumes, and the error of each device that could not list them."""

    volumes: tuple[VolumeRow, ...]
    unheard: Mapping[str, str]


def named(text: str) -> tuple[OfVolume, str]:
    """Parse ``shop/data@n1`` into volume and device; the device is optional."""
    match = SPELLING.fullmatch(text)
    if match is None:
        problem = f"cannot parse the volume name {text!r}"
        raise Ended(Exit.USAGE, f"{problem}: write DEPLOYMENT/VOLUME@NODE")
    return OfVolume(deployment=match["of"], volume=match["volume"]), match["node"] or ""


def ask(fleet: Fleet, nodes: Collection[str], *, has_sizes: bool) -> Stock:
    """Return the volumes of these devices, or of all in the operator's scope."""
    fleet.sync_trust()
    fleet.fetch("deployment/")
    fleet.warn()
    rows = [each for each in fleet.hub.nodes() if each.state != "revoked"]
    if unknown := sorted({*nodes} - {each.name for each in rows}):
        raise not_found(f"cannot find a device {few(unknown)}; see `edgectl get nodes`")
    scope = fleet.me.scope
    own = {e.name for e in rows if authority.covers_device(scope, e.site, e.labels)}
    if beyond := sorted({*nodes} - own):
        raise Ended(Exit.NOT_ALLOWED, f"cannot query {few(beyond)}: outside your scope")
    selected = {*nodes} or own
    offline = selected - {each.name for each in rows if each.reporting}
    body = ListVolumes(has_sizes=has_sizes)
    result = inquiry.ask_each(fleet, sorted(selected - offline), "volumes", body)
    listing = stock(result, offline, fleet.ledger)
    if all(each.state != "unused" for each in listing.volumes):
        return listing
    return with_left_behind(listing, rows, fleet.hub.replicas(), fleet.ledger)


def with_left_behind(
    listing: Stock,
    nodes: Sequence[NodeRow],
    replicas: Sequence[ReplicaRow],
    ledger: Ledger,
) -> Stock:
    """Mark the unused volumes whose replica moved away as ``left-behind``."""
    left = {each.name for each in left_behind(listing, nodes, replicas, ledger)}
    left.update(detached(ledger.deployments, device_rows.nodes(nodes, ledger)))
    rows = (
        replace(row, state=LEFT_BEHIND)
        if row.state == "unused" and row.name in left
        else row
        for row in listing.volumes
    )
    return replace(listing, volumes=tuple(rows))


def left_behind(
    listing: Stock,
    nodes: Iterable[NodeRow],
    replicas: Iterable[ReplicaRow],
    ledger: Ledger,
) -> tuple[LeftBehind, ...]:
    """Return the volumes whose replica moved; older devices only list their volumes."""
    by_node: dict[str, list[VolumeStatusRow]] = {}
    for row in listing.volumes:
        volume = VolumeStatusRow(deployment=row.deployment, volume=row.volume)
        by_node.setdefault(row.node, []).append(volume)
    complete = (
        replace(node, volumes=tuple(by_node.get(node.name, ())))
        if node.volumes is None
        else node
        for node in nodes
    )
    return device_rows.left_behind(complete, replicas, ledger)


def stock(result: inquiry.Inquiry, offline: Collection[str], ledger: Ledger) -> Stock:
    """Combine the devices' responses into one listing."""
    errors = dict.fromkeys(offline, "it is offline")
    for node, why in result.missing.items():
        errors[node] = why.removeprefix(f"{node}: ").removeprefix("cannot volumes: ")
    rows: list[VolumeRow] = []
    for node, response in result.told.items():
        try:
            volumes = msgspec.convert(response, KeptVolumes).volumes
        except msgspec.ValidationError as error:
            errors[node] = f"cannot parse the response: {error}"
        else:
            rows += [_row(each, node, ledger) for each in volumes]
    rows.sort(key=lambda each: each.name)
    return Stock(volumes=tuple(rows), unheard=dict(sorted(errors.items())))


def _row(volume: KeptVolume, node: str, ledger: Ledger) -> VolumeRow:
    idle = "unused" if volume.deployment in ledger.deployments else "orphaned"
    return VolumeRow(
        deployment=volume.deployment,
        volume=volume.volume,
        node=node,
        size=volume.size,
        state="in-use" if volume.used_by else idle,
        used_by=volume.used_by,
        scope=ledger.owner(f"deployment/{volume.deployment}") or "",
    )


def one(listing: Stock, wanted: OfVolume) -> VolumeRow:
    """Return the only volume with a name; raise if another device may have one too."""
    key = (wanted.deployment, wanted.volume)
    rows = [each for each in listing.volumes if (each.deployment, each.volume) == key]
    unlisted = few(
        (f"{node}: {why}" for node, why in listing.unheard.items()), joint="; "
    )
    if not rows and unlisted:
        raise Ended(Exit.FAILURE, f"cannot find {wanted.title} ({unlisted})")
    if not rows:
        raise not_found(f"cannot find {wanted.title}; see `edgectl volumes`")
    if len(rows) > 1 or unlisted:
        why = f"others may have it, too ({unlisted})" if unlisted else "several have it"
        problem = f"cannot choose a device for {wanted.title}: {why}"
        raise Ended(Exit.USAGE, f"{problem}; name one: {few(e.name for e in rows)}")
    return rows[0]


def size(row: VolumeRow) -> str:
    text = "not counted" if row.size is None else units.size(row.size)
    return f"{text}B" if text.isdecimal() else text


def table(listing: Stock) -> str:
    """Format the table of `edgectl volumes`."""
    rows = (
        (
            f"{e.deployment}/{e.volume}",
            e.node,
            size(e),
            e.state,
            few(e.used_by),
            e.scope,
        )
        for e in listing.volumes
    )
    return tables.table(("VOLUME", "NODE", "SIZE", "STATE", "USED BY", "SCOPE"), rows)
