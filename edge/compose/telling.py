"""What a person is told of a Compose file: what is wrong, and what was left out."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from edge import legible
from edge.compose.document.nodes import Lack, ScalarNode, Spot
from edge.compose.service import keys
from edge.compose.shapes import Left, Outcome, Remark, Volumes
from edge.errors import ManifestError

SHOWN = 10
"""Errors that are told at once."""
WALKED_MAX = 10_000
APART = (
    "its services differ in replicas or failover, so they are not kept together:"
    " depends_on is left out, and on several devices they share no volume;"
    " `x-edge: { together: true }` at the top keeps them on one"
)
UNHEEDED = {
    "COMPOSE_FILE": "name further files under `include`",
    "COMPOSE_PROFILES": "choose them with --profile",
    "COMPOSE_PROJECT_NAME": "write `name: …` at the top",
}
"""Variables by which Compose itself is set."""


def lacking(services: Mapping[str, Spot]) -> Iterator[ManifestError]:
    """Yield an error for each variable without a value, where it is first needed."""
    told: set[str] = set()
    for at in services.values():
        for key, each in at.fields().items() if at.is_map else ():
            if key in keys.LEFT or key in keys.PROFILED:
                continue
            for spot in each.walk(WALKED_MAX):
                lacks = spot.node.lacks if isinstance(spot.node, ScalarNode) else ()
                yield from (_lack(spot, e) for e in lacks if e.name not in told)
                told |= {lack.name for lack in lacks}


def _lack(at: Spot, lack: Lack) -> ManifestError:
    said = f" ({lack.problem})" if lack.problem else ""
    advice = f"write {lack.name}=… into the file .env beside it"
    return at.error(f"cannot fill in {lack.name}{said}: {advice}")


def confused(volumes: Iterable[Volumes]) -> Iterator[ManifestError]:
    """Yield an error where one name would stand for two volumes."""
    first: dict[str, str] = {}
    for each in volumes:
        if first.setdefault(each.name, each.source) != each.source:
            both = f"{first[each.name]} and {each.source}"
            yield each.at.error(f"cannot tell {both} apart: rename one of them")


def all_of(wrong: Sequence[ManifestError]) -> ManifestError:
    """Return one error that says all."""
    if len(wrong) == 1:
        return wrong[0]
    lines = list(dict.fromkeys(str(each) for each in wrong))
    more = [f"and {len(lines) - SHOWN} more"] if len(lines) > SHOWN else []
    return ManifestError("\n".join([*lines[:SHOWN], *more]))


def remarks(outcomes: Iterable[tuple[str, Outcome]]) -> tuple[str, ...]:
    """Return what is otherwise than in Compose, each thing once, in its order."""
    said: set[tuple[str, int, str]] = set()
    left: dict[tuple[str, str], list[str]] = {}
    for name, each in outcomes:
        if isinstance(each, Remark):
            said.add((each.at.node.file, each.at.node.line, f"{name}: {each.text}"))
        elif isinstance(each, Left):
            left.setdefault((each.key, each.why), []).append(name)
    told = [f"{file}:{line}: {text}" for file, line, text in sorted(said)]
    silent = sorted(key for key, why in left if not why)
    told += [f"left out: {', '.join(silent)}"] if silent else []
    for (key, why), names in left.items():
        told += [f"left out: {key} ({legible.few(names)}): {why}"] if why else []
    return tuple(told)


def unheeded(values: Mapping[str, str]) -> Iterator[str]:
    """Yield a remark on each variable by which Compose would run something else."""
    for name, advice in UNHEEDED.items():
        if values.get(name):
            yield f"left out: {name}: {advice}"
