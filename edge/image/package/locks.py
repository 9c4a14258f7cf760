"""The part of the lock that one program needs: `requirements.lock` pins everything."""

from collections.abc import Callable, Iterable

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from edge.image.package.debian import PYTHONS

Requires = Callable[[str], Iterable[str]]
"""Return what a distribution requires, as its metadata spells it."""


def needed(name: str, extra: str, requires: Requires) -> frozenset[str]:
    """Return the names of all distributions that ``name[extra]`` needs, but itself."""
    found: set[str] = set()
    todo = [(name, each) for each in extra.split(",")]
    while todo:
        of, chosen = todo.pop()
        for each in map(Requirement, requires(of)):
            other = canonicalize_name(each.name)
            if other not in found and _counts(each, chosen):
                found.add(other)
                todo += [(other, inner) for inner in ("", *each.extras)]
    return frozenset(found)


def _counts(requirement: Requirement, extra: str) -> bool:
    marker = requirement.marker
    return marker is None or any(
        marker.evaluate({"extra": extra, "python_version": python})
        for python in PYTHONS
    )


def part(lock: str, names: frozenset[str]) -> str:
    """Return the entries of a lock that have these names, hashes and all."""
    entries = lock.replace("\\\n", "\\").splitlines()
    kept = (each for each in entries if each.partition("==")[0] in names)
    return "".join(f"{each}\n" for each in kept).replace("\\", "\\\n")
