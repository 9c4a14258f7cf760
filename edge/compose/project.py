"""A whole Compose file to a manifest: which services, and what each becomes."""

import posixpath
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from errno import EFBIG

import msgspec

from edge import legible
from edge.compose import merging, sealing, telling
from edge.compose.document import reading, variables
from edge.compose.document.nodes import MapNode, ScalarNode, Spot
from edge.compose.picking import ALL, NODE_LABEL, Picked
from edge.compose.service import (
    attached,
    environment,
    keys,
    limits,
    network,
    passwords,
    process,
    storage,
    words,
)
from edge.compose.shapes import (
    Beside,
    ComposeService,
    Outcome,
    Project,
    SecretSource,
    Taken,
    Volumes,
    Written,
    assembled,
)
from edge.errors import ManifestError
from edge.manifest.positions import Path

SERVICES_MAX = 64  # workloads of a manifest
WALKED_MAX = 10_000  # values of one key that are looked at for variables
EXTRA = "x-edge"
HEAD = ("image", "replicas", "every", "failover", "require")
"""What stands first in a workload."""
SETTINGS = ".env"
TOP = frozenset(
    [
        "configs",
        "include",
        "models",
        "name",
        "networks",
        "secrets",
        "services",
        "version",
        "volumes",
    ]
)
PARTS: tuple[Callable[[ComposeService], Iterator[Outcome]], ...] = (
    process.translate,
    environment.translate,
    network.translate,
    storage.translate,
    attached.translate,
    limits.translate,
    keys.translate,
)
_CALLED = re.compile(r"([A-Za-z0-9][A-Za-z0-9_.-]*):(\d{2,5})(?![\d.:])", re.ASCII)


class Asked(msgspec.Struct, frozen=True, kw_only=True):
    """What a person says beside the file."""

    file: str
    """Its name, by which others are found beside it."""
    name: str = ""
    """For a file without a `name`."""
    environment: Mapping[str, str] = {}
    """Wins over the file ``.env``."""
    picked: Picked = ALL


class Converted(msgspec.Struct, frozen=True, kw_only=True):
    """A manifest, and what a person should know of how it came about."""

    content: dict[str, object]
    places: Mapping[Path, Spot]
    """Path in the manifest → where that comes from."""
    remarks: tuple[str, ...]
    secrets: tuple[SecretSource, ...]
    files: Mapping[str, str]
    """Texts that have to lie beside the manifest, by their names."""

    def error(self, error: ManifestError) -> ManifestError:
        """Return an error of the manifest as one of the Compose file."""
        steps = _steps(error.path)
        for length in range(len(steps), 0, -1):
            if (spot := self.places.get(steps[:length])) is not None:
                return spot.error(error.problem)
        return error


def convert(text: str, asked: Asked, beside: Beside) -> Converted:
    """Return the manifest for a Compose file; raise `ManifestError` for all errors."""
    folder = posixpath.dirname(asked.file)
    values = {**_settings(folder, asked, beside), **asked.environment}

    def load(name: str, at: Spot) -> MapNode:
        try:
            return _root(legible.decoded(beside.read(name)), name, values)
        except (OSError, ValueError) as error:
            why = getattr(error, "strerror", None) or error
            raise at.error(f"cannot read {name}: {why}") from error

    root = merging.included(_root(text, asked.file, values), load)
    top = Spot(node=root)
    services = _chosen(top, asked, load)
    project = Project(
        name=_name(top, asked),
        folder=folder,
        workloads=_workloads(services),
        volumes=_section(top, "volumes"),
        secrets=_section(top, "secrets"),
        configs=_section(top, "configs"),
        called=_called(services),
        written=storage.written(services),
        linked=_linked(services),
        needed=_needed(services),
        node=asked.picked.node,
        extra=_extra(top),
        values=values,
        beside=beside,
    )
    return _converted(project, services)


def _root(text: str, file: str, values: Mapping[str, str]) -> MapNode:
    root = reading.load(text, file)
    if not isinstance(root, MapNode):
        problem = "cannot read this as a Compose file: write `services:` at the top"
        raise ManifestError(problem, file=file, line=root.line)
    found = variables.fill(root, values)
    assert isinstance(found, MapNode)  # noqa: S101 - as it was
    return found


def _settings(folder: str, asked: Asked, beside: Beside) -> dict[str, str]:
    """Return the variables of the file ``.env``, where there is one."""
    name = posixpath.join(folder, SETTINGS)
    try:
        text = legible.decoded(beside.read(name))
    except OSError as error:
        if error.errno != EFBIG:  # missing, or a folder such as a Python venv
            return {}
        raise ManifestError(f"cannot read it: {error.strerror}", file=name) from error
    except ValueError as error:
        raise ManifestError(f"cannot read it: {error}", file=name) from error
    found = variables.read_file(text, name, asked.environment)
    return {key: value for key, value in found.items() if value is not None}


def _name(top: Spot, asked: Asked) -> str:
    """Return the deployment's name: the file's, or that of its folder."""
    said = top.get("name")
    name = words.name(said.text() if said is not None else asked.name)
    if not name:
        problem = "cannot deploy without a name: write `name: …` at the top"
        raise ManifestError(f"{problem}, in Latin letters or digits", file=asked.file)
    return name


def _chosen(top: Spot, asked: Asked, load: merging.Load) -> dict[str, Spot]:
    """Return the services that are wanted, each with all that it builds on."""
    fields = top.fields()
    for key, at in fields.items():
        if key not in TOP and not key.startswith("x-"):
            if at.get("image") is not None if at.is_map else False:
                raise at.error("cannot run this here: write it under `services:`")
            raise keys.refused(key, at, {}, TOP)
    section = top.get("services")
    if section is None:
        raise top.error("cannot find a service: write `services:` at the top")
    found = section.fields(most=reading.MERGED_MAX)
    unknown = sorted(asked.picked.without - found.keys())
    if unknown:
        known = ", ".join(sorted(found))
        problem = f"cannot leave out {unknown[0]!r}: there is no such service"
        raise section.error(f"{problem}; there are {known}")
    wanted = [name for name in found if name not in asked.picked.without]
    services = {name: merging.extended(found, name, load) for name in wanted}
    chosen = {name: at for name, at in services.items() if _is_on(at, asked)}
    if not chosen:
        raise section.error("cannot run no service at all: choose some by --profile")
    if len(chosen) > SERVICES_MAX:
        problem = f"cannot run {len(chosen)} services in one deployment"
        raise section.error(f"{problem}: at most {SERVICES_MAX}")
    return chosen


def _is_on(at: Spot, asked: Asked) -> bool:
    """Return whether a service is wanted by its profiles."""
    profiles = at.get("profiles")
    if profiles is None:
        return True
    return bool(asked.picked.profiles & {each.text() for each in profiles.texts()})


def _workloads(services: Mapping[str, Spot]) -> dict[str, str]:
    found: dict[str, str] = {}
    for name, at in services.items():
        workload = words.name(name)
        if not workload or workload in found.values():
            raise at.error(f"cannot call a workload {workload!r}: rename this service")
        found[name] = workload
    return found


def _section(top: Spot, key: str) -> dict[str, Spot]:
    at = top.get(key)
    return {} if at is None else at.fields(most=reading.MERGED_MAX)


def _texts(services: Mapping[str, Spot], wanted: Iterable[str]) -> Iterator[str]:
    for at in services.values():
        for key, each in at.fields().items():
            if key in wanted:
                nodes = (spot.node for spot in each.walk(WALKED_MAX))
                yield from (node.text for node in nodes if isinstance(node, ScalarNode))


def _called(services: Mapping[str, Spot]) -> dict[str, frozenset[int]]:
    """Return names and ports that services call, as far as the file says so."""
    found: dict[str, set[int]] = {}
    for text in _texts(services, ("environment", "command", "entrypoint")):
        for name, port in _CALLED.findall(text):
            if 1 <= int(port) < 2**16:
                found.setdefault(name, set()).add(int(port))
    return {name: frozenset(ports) for name, ports in found.items()}


def _linked(services: Mapping[str, Spot]) -> dict[str, dict[str, Spot]]:
    found: dict[str, dict[str, Spot]] = {}
    for at in services.values():
        links = at.get("links")
        for each in links.items() if links is not None else ():
            name, _, alias = each.text().partition(":")
            if alias:
                found.setdefault(name, {})[alias] = each
    return found


def _needed(services: Mapping[str, Spot]) -> frozenset[str]:
    """Return the services that others wait for until they have ended."""
    found = set()
    for at in services.values():
        needs = at.get("depends_on")
        for name, each in needs.fields().items() if needs and needs.is_map else ():
            condition = each.get("condition") if each.is_map else None
            if condition and condition.text() == "service_completed_successfully":
                found.add(name)
    return frozenset(found)


def _converted(project: Project, services: Mapping[str, Spot]) -> Converted:
    """Translate every service; all that is wrong is told at once."""
    wrong = list(telling.lacking(services))
    outcomes: dict[str, list[Outcome]] = {}
    for name, at in services.items():
        outcomes[project.workloads[name]], errors = _translated(name, at, project)
        wrong += errors
    outcomes = sealing.seal(passwords.told_apart(outcomes), project)
    every = [(name, each) for name, found in outcomes.items() for each in found]
    secrets = [each for _, each in every if isinstance(each, SecretSource)]
    every += ((project.workloads[name], e) for name, e in storage.nested(services))
    wrong += telling.confused(each for _, each in every if isinstance(each, Volumes))
    if wrong:
        raise telling.all_of(wrong)
    tables: dict[str, dict[str, object]] = {}
    places: dict[Path, Spot] = {}
    for at, (workload, found) in zip(services.values(), outcomes.items(), strict=True):
        table, origins = assembled(each for each in found if isinstance(each, Taken))
        tables[workload] = {key: table[key] for key in (*HEAD, *table) if key in table}
        places[("workload", workload)] = at
        places |= {("workload", workload, *path): e for path, e in origins.items()}
    head: dict[str, object] = {"name": project.name}
    if len(tables) > 1:  # they share folders, and wait for each other
        head["together"] = len({_spread(each) for each in tables.values()}) == 1
    head |= project.extra
    for each in tables.values() if not head.get("together") else ():
        each.pop("needs", None)
    is_apart = len(tables) > 1 and not head["together"]
    apart = (telling.APART,) if is_apart and "together" not in project.extra else ()
    return Converted(
        content={**head, "workload": tables},
        places=places,
        remarks=(*telling.remarks(every), *apart, *telling.unheeded(project.values)),
        secrets=tuple(secrets),
        files=_inline_files([each for _, each in every]),
    )


def _inline_files(outcomes: Sequence[Outcome]) -> dict[str, str]:
    """Return the texts of the inline configs that were not turned into secrets."""
    used = [e.value for e in outcomes if isinstance(e, Taken) and e.path[0] == "files"]
    inline = (each for each in outcomes if isinstance(each, Written))
    return {each.name: each.text for each in inline if each.name in used}


def _translated(
    name: str, at: Spot, project: Project
) -> tuple[list[Outcome], list[ManifestError]]:
    """Return what becomes of one service, and all that is wrong with it."""
    fields = {key: each for key, each in at.fields().items() if not each.is_empty}
    service = ComposeService(name=name, at=at, fields=fields, project=project)
    found: list[Outcome] = []
    wrong = []
    for part in (*PARTS, extra):
        try:
            found += part(service)
        except ManifestError as error:
            wrong.append(error)
    return found, wrong


def _extra(top: Spot) -> dict[str, object]:
    """Return what the file says of the whole manifest under ``x-edge``."""
    at = top.get(EXTRA)
    return {} if at is None else {k: e.plain() for k, e in at.fields().items()}


def _spread(table: Mapping[str, object]) -> str:
    """Return what workloads on one device have in common."""
    return repr([table.get(key) for key in ("replicas", "every", "failover", "rejoin")])


def extra(service: ComposeService) -> Iterator[Outcome]:
    """Yield the fields of a manifest that stand under ``x-edge``."""
    yield Taken(("failover",), "none", service.at)
    if service.project.node:
        yield Taken(("require", NODE_LABEL), service.project.node, service.at)
    at = service.fields.get(EXTRA)
    for key, each in at.fields().items() if at is not None else ():
        if each.is_map:
            for name, inside in each.fields().items():
                yield Taken((key, name), inside.plain(), inside)
        else:
            yield Taken((key,), each.plain(), each)


def _steps(path: str) -> Path:
    """Return the steps of a path as errors show it."""
    found = re.findall(r'\[(\d+)\]|"((?:\\.|[^"\\])*)"|([A-Za-z0-9_-]+)', path)
    return tuple(int(at) if at else quoted or key for at, quoted, key in found)
