"""The volumes of a fleet: only devices know them, so each is asked."""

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
"""Tells a volume from a workload, where both may stand."""
LEFT_BEHIND = "left-behind"
NAME = names.NAME.pattern
SPELLING = re.compile(
    rf"(?:{PREFIX})?(?P<of>{NAME})/(?P<volume>{NAME})(?:@(?P<node>{NAME}))?"
)


class VolumeRow(Struct, frozen=True, kw_only=True):
    """A volume on one device; what `edgectl volumes -o json` prints of it."""

    deployment: str
    volume: str
    node: str
    size: int | None
    """Bytes, None where they were not counted."""
    state: str
    """``in-use``, ``unused``, ``left-behind``, or ``orphaned`` (no deployment)."""
    used_by: tuple[str, ...]
    scope: str
    """Whose operators own it, beside those without a scope."""

    @property
    def name(self) -> str:
        """Return what commands take for it."""
        return f"{self.deployment}/{self.volume}@{self.node}"


class Stock(Struct, frozen=True, kw_only=True):
    """What devices keep, and why that is not known of others."""

    volumes: tuple[VolumeRow, ...]
    unheard: Mapping[str, str]


def named(text: str) -> tuple[OfVolume, str]:
    """Return volume and device of ``shop/data@n1``; the device may be left out."""
    found = SPELLING.fullmatch(text)
    if found is None:
        problem = f"cannot tell which volume {text!r} is"
        raise Ended(Exit.USAGE, f"{problem}: write DEPLOYMENT/VOLUME@NODE")
    return OfVolume(deployment=found["of"], volume=found["volume"]), found["node"] or ""


def ask(opened: Fleet, nodes: Collection[str], *, has_sizes: bool) -> Stock:
    """Return the volumes of these devices, or of all that the operator reaches."""
    opened.sync_trust()
    opened.fetch("deployment/")
    opened.warn()
    rows = [each for each in opened.hub.nodes() if each.state != "revoked"]
    if unknown := sorted({*nodes} - {each.name for each in rows}):
        raise not_found(f"cannot find a device {few(unknown)}; see `edgectl get nodes`")
    scope = opened.me.scope
    own = {e.name for e in rows if authority.covers_device(scope, e.site, e.labels)}
    if beyond := sorted({*nodes} - own):
        raise Ended(Exit.NOT_ALLOWED, f"cannot ask {few(beyond)}: beyond your scope")
    wanted = {*nodes} or own
    away = wanted - {each.name for each in rows if each.reporting}
    body = ListVolumes(has_sizes=has_sizes)
    heard = inquiry.ask_each(opened, sorted(wanted - away), "volumes", body)
    listed = stock(heard, away, opened.ledger)
    if all(each.state != "unused" for each in listed.volumes):
        return listed
    return with_left_behind(listed, rows, opened.hub.replicas(), opened.ledger)


def with_left_behind(
    listed: Stock,
    nodes: Sequence[NodeRow],
    replicas: Sequence[ReplicaRow],
    ledger: Ledger,
) -> Stock:
    """Return a listing in which data that a replica lost is not called ``unused``."""
    left = {each.name for each in left_behind(listed, nodes, replicas, ledger)}
    left.update(detached(ledger.deployments, device_rows.nodes(nodes, ledger)))
    rows = (
        replace(row, state=LEFT_BEHIND)
        if row.state == "unused" and row.name in left
        else row
        for row in listed.volumes
    )
    return replace(listed, volumes=tuple(rows))


def left_behind(
    listed: Stock,
    nodes: Iterable[NodeRow],
    replicas: Iterable[ReplicaRow],
    ledger: Ledger,
) -> tuple[LeftBehind, ...]:
    """Return the volumes whose replica moved; older devices only list their volumes."""
    by_node: dict[str, list[VolumeStatusRow]] = {}
    for row in listed.volumes:
        volume = VolumeStatusRow(deployment=row.deployment, volume=row.volume)
        by_node.setdefault(row.node, []).append(volume)
    complete = (
        replace(node, volumes=tuple(by_node.get(node.name, ())))
        if node.volumes is None
        else node
        for node in nodes
    )
    return device_rows.left_behind(complete, replicas, ledger)


def stock(heard: inquiry.Inquiry, away: Collection[str], ledger: Ledger) -> Stock:
    """Return what the answers of devices come to."""
    unheard = dict.fromkeys(away, "it is away")
    for node, why in heard.missing.items():
        unheard[node] = why.removeprefix(f"{node}: ").removeprefix("cannot volumes: ")
    found: list[VolumeRow] = []
    for node, said in heard.told.items():
        try:
            kept = msgspec.convert(said, KeptVolumes).volumes
        except msgspec.ValidationError as error:
            unheard[node] = f"cannot read what it told: {error}"
        else:
            found += [_row(each, node, ledger) for each in kept]
    found.sort(key=lambda each: each.name)
    return Stock(volumes=tuple(found), unheard=dict(sorted(unheard.items())))


def _row(kept: KeptVolume, node: str, ledger: Ledger) -> VolumeRow:
    idle = "unused" if kept.deployment in ledger.deployments else "orphaned"
    return VolumeRow(
        deployment=kept.deployment,
        volume=kept.volume,
        node=node,
        size=kept.size,
        state="in-use" if kept.used_by else idle,
        used_by=kept.used_by,
        scope=ledger.owner(f"deployment/{kept.deployment}") or "",
    )


def one(found: Stock, meant: OfVolume) -> VolumeRow:
    """Return the only volume of a name; raise where another device may have one."""
    key = (meant.deployment, meant.volume)
    rows = [each for each in found.volumes if (each.deployment, each.volume) == key]
    silent = few((f"{node}: {why}" for node, why in found.unheard.items()), joint="; ")
    if not rows and silent:
        raise Ended(Exit.FAILURE, f"cannot find {meant.title} ({silent})")
    if not rows:
        raise not_found(f"cannot find {meant.title}; see `edgectl volumes`")
    if len(rows) > 1 or silent:
        why = f"others may have it, too ({silent})" if silent else "several have it"
        problem = f"cannot choose a device for {meant.title}: {why}"
        raise Ended(Exit.USAGE, f"{problem}; name one: {few(e.name for e in rows)}")
    return rows[0]


def size(row: VolumeRow) -> str:
    """Return for people how large a volume is."""
    said = "not counted" if row.size is None else units.size(row.size)
    return f"{said}B" if said.isdecimal() else said


def table(found: Stock) -> str:
    """Return volumes for people."""
    rows = (
        (
            f"{e.deployment}/{e.volume}",
            e.node,
            size(e),
            e.state,
            few(e.used_by),
            e.scope,
        )
        for e in found.volumes
    )
    return tables.table(("VOLUME", "NODE", "SIZE", "STATE", "USED BY", "SCOPE"), rows)
