"""TOML text to `Manifest`: the outermost table, and what tomli refuses.

Refused before anything else: text that is too long.
"""

import re
from dataclasses import replace

import msgspec
import tomli

from edge import legible
from edge.errors import ManifestError
from edge.manifest import fields, parts, rollout, scalars, workloads
from edge.manifest.drafts import Draft, Manifest
from edge.manifest.fields import Place, Source, Table
from edge.model import Workload
from edge.names import DeploymentName
from edge.placement import ports, slot_kinds
from edge.placement.values import NODE

TEXT_MAX = 64 * 1024  # bytes; a quarter of the largest document it may become
WORKLOADS_MAX = 64  # `edge.documents.Deployment.workloads`
KEYS = {
    "name": "",
    "workload": "",
    "rollout": "",
    "together": "",
    "version": "versions are counted when a deployment is signed; leave it out",
    "services": "a Compose file is not a manifest; write [workload.NAME] tables",
}

_DUPLICATE = re.compile(r"twice|overwrite|Duplicate")


def parse(text: str, *, file: str = "") -> Manifest:
    """Return the manifest in ``text``; ``file`` is its name, for errors only.

    Raises `ManifestError` for the first thing that is wrong, with path and line.
    """
    place = Place(source=Source(text=text, file=file))
    root = Table(content=load(place), place=place)
    root.allow(KEYS)
    if "name" not in root:
        raise place.error('cannot deploy without a name: write name = "…" at the top')
    name = root.read("name", parts.name, "")
    tables = list(root.pairs("workload", WORKLOADS_MAX))
    if not tables:
        raise place.error("cannot deploy no workload at all: write [workload.NAME]")
    tables.sort(key=lambda table: table[0])
    drafts = [
        workloads.draft(
            fields.converted(key, parts.name, at),
            Table(content=fields.content_of(value, at), place=at),
            name,
        )
        for key, value, at in tables
    ]
    for draft in drafts:
        if problem := _no_broker(draft.template, drafts):
            raise place.at("workload", draft.name, "run", "topic").error(problem)
    is_together = root.read("together", scalars.flag, default=False)
    if any(draft.template.needs for draft in drafts):
        drafts = _linked(drafts, root, is_together=is_together)
    if is_together:
        places = [at for _, _, at in tables]
        _refuse_apart([*zip(drafts, places, strict=True)])
    _refuse_shared_disks(drafts, place, is_together=is_together)
    return Manifest(
        name=DeploymentName(name),
        workloads=tuple(drafts),
        rollout=rollout.draft(root, [draft.template for draft in drafts]),
        together=is_together,
        file=file,
    )


def bound(written: Manifest, node: str, text: str) -> Manifest:
    """Return a manifest whose workloads run on one device only; ``text`` is its own.

    The device gets the label that they ask for. Raises `ManifestError` where several
    need not be together, and where one is to be on others as well.
    """
    place = Place(source=Source(text=text, file=written.file))
    if len(written.workloads) > 1 and not written.together:
        problem = f"cannot choose {node} for several workloads that may be apart"
        raise place.error(f"{problem}: write together = true at the top")
    drafts = []
    for each in written.workloads:
        at, template = place.at("workload", each.name), each.template
        if template.every:
            problem = (
                f"cannot run it on {node} alone: it is {slot_kinds.told(template)}"
            )
            raise at.at("every").error(problem)
        if template.require.get(NODE, node) != node:
            asked = f"{NODE}={template.require[NODE]}"
            problem = f"cannot run it on {node}: it asks for {asked}"
            raise at.at("require").error(problem)
        require = {**template.require, NODE: node}
        template = msgspec.structs.replace(template, require=require)
        drafts.append(replace(each, template=template))
    _refuse_shared_disks(drafts, place, is_together=written.together)
    return replace(written, workloads=tuple(drafts))


def _refuse_shared_disks(drafts: list[Draft], top: Place, *, is_together: bool) -> None:
    found = [(e.template, top.at("workload", e.name)) for e in drafts if e.disk]
    if found:
        from edge.manifest import guests  # noqa: PLC0415 - few have any

        guests.refuse_shared(found, is_together=is_together)


def _no_broker(function: Workload, drafts: list[Draft]) -> str:
    """Return why a function could never reach its broker, "" where it may."""
    if function.run is None or not function.run.topic:
        return ""
    from edge.runs import sources  # noqa: PLC0415 - few manifests have a function

    source = sources.read(function.run.topic)
    host = source.host
    if source.is_address:
        return ""
    known = {each.partition("/")[2] for each in function.calls}
    for each in drafts:
        if each.template.serves or each.is_exposed:
            known |= {each.name, *each.template.aliases}
    problem = f"cannot listen to {host}"
    if host in known:
        advice = 'with network = "none": it may call nobody; leave `network` out'
        return f"{problem} {advice}" if function.network == "none" else ""
    if any(each.name == host for each in drafts):
        return f"{problem}: write serves = [{source.port}] in [workload.{host}]"
    advice = f'write calls = ["DEPLOYMENT/{host}"], or the address of the broker'
    return f"{problem}: it is no workload that {function.name} may call; {advice}"


def _refuse_apart(drafts: list[tuple[Draft, Place]]) -> None:
    """Raise where what is to share a device could not, or would not leave it as one."""
    asked = [(each.template, at) for each, at in drafts]
    asked = [(each, at) for each, at in asked if each.every or each.replicas]
    for index, (one, place) in enumerate(asked):
        if one.failover == "strict":
            problem = 'cannot be "strict" together with others: each has its own lease'
            advice = 'write "available" or "none", or leave `together` out'
            raise place.at("failover").error(f"{problem}; {advice}")
        if one.scale:
            problem = "cannot follow the load while all replicas share one device"
            advice = "write a number, or leave `together` out"
            raise place.at("replicas").error(f"{problem}: {advice}")
        if one.replicas > 1 and one.ports:
            problem = f"cannot publish a port {one.replicas} times on one device"
            raise place.at("ports").error(f"{problem}, and `together` is true")
        for other, _ in asked[:index]:
            if found := _apart(other, one):
                key, problem = found
                raise place.at(key).error(f"{problem}, and `together` is true")


def _apart(one: Workload, other: Workload) -> tuple[str, str] | None:
    """Return the field of ``other`` that keeps two from one device, and why."""
    for key in ("every", "failover", "rejoin"):
        here, there = getattr(one, key), getattr(other, key)
        if here != there:
            said = f"{scalars.shown(there)}, where {one.name} has {scalars.shown(here)}"
            return key, f"cannot have {key} = {said}"
    if one.sites and other.sites and not set(one.sites) & set(other.sites):
        return "sites", f"cannot be at other sites than {one.name}"
    for key, value in other.require.items():
        if one.require.get(key, value) != value:
            found = f"{key}={value}, where {one.name} asks for {one.require[key]}"
            return "require", f"cannot ask for {found}"
    for port in other.ports:
        if any(ports.clash(port, each) for each in one.ports):
            return (
                "ports",
                f"cannot publish port {ports.spelled(port)} as {one.name} does",
            )
    return None


def _linked(drafts: list[Draft], root: Table, *, is_together: bool) -> list[Draft]:
    """Return workloads that wait for others: steps are where the others are."""
    from edge.runs import needs  # noqa: PLC0415 - few manifests have any

    written = fields.content_of(root.content["workload"], root.place)
    unplaced = [
        name
        for name, each in written.items()
        if isinstance(each, dict) and not each.keys() & set(needs.PLACE)
    ]
    workloads = needs.placed({each.name: each.template for each in drafts}, unplaced)
    if found := needs.fault(workloads, is_together=is_together):
        at = root.place.at("workload", found.workload, "needs", found.position)
        raise at.error(found.problem)
    return [replace(each, template=workloads[each.name]) for each in drafts]


def load(place: Place) -> dict[str, object]:
    """Return the TOML document; raise `ManifestError` for what is not TOML."""
    try:
        size = len(place.source.text.encode())
        if size > TEXT_MAX:
            raise place.error(f"cannot read {size} bytes: at most {TEXT_MAX} are read")
        return dict(tomli.loads(place.source.text))
    except tomli.TOMLDecodeError as error:
        raise _syntax_error(error, place.source) from error
    except (ValueError, RecursionError) as error:
        raise place.error(f"cannot read this as TOML: {error}") from error


def _syntax_error(error: tomli.TOMLDecodeError, source: Source) -> ManifestError:
    """Return tomli's error with its line, duplicates by their own name."""
    problem = f"cannot read this as TOML: {error.msg}, column {error.colno}"
    if _DUPLICATE.search(error.msg):
        problem = f"cannot use one name twice: {error.msg}, column {error.colno}"
    problem += legible.lookalike(source.text, error.lineno, error.colno)
    return ManifestError(problem, file=source.file, line=error.lineno)
