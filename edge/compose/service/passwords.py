"""Which variables hold a secret, and what those are called.

What is in a manifest's `env` is signed, and everybody in the fleet may read it.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from edge.compose.service import words
from edge.compose.shapes import Outcome, Remark, SecretSource, Taken

COMMANDS = frozenset({"command", "entrypoint", "health"})
SHORTEST = 6
"""Characters; what is shorter may stand in a command by chance."""
_TOLD = re.compile(r"(?i)PASS|PWD|TOKEN|SECRET|(?:^|_|API|ACCESS|PRIVATE)KEYS?(?:_|$)")
_PLACE = re.compile(r"(?i)_(?:FILE|PATH|DIR|URL|ID|NAME|USER|LENGTH|EXPIRY)$")
_SWITCH = re.compile(r"(?i)|true|false|yes|no|on|off|none|\d{1,3}")
_LOGIN = re.compile(r"://[^/@:\s]*:[^/@\s]+@")
_SHELL = re.compile(r"[A-Za-z_][A-Za-z0-9_]*", re.ASCII)


def is_secret(name: str, text: str) -> bool:
    """Return whether a variable holds a password, by its name or an address in it.

    One with a dot in its name cannot: no shell could set it.
    """
    if not _SHELL.fullmatch(name) or _SWITCH.fullmatch(text):
        return False
    if _LOGIN.search(text):
        return True
    return _TOLD.search(name) is not None and not _PLACE.search(name)


def told_apart(found: Mapping[str, Sequence[Outcome]]) -> dict[str, list[Outcome]]:
    """Return what became of each workload, with one name for each secret.

    Two services may each have a PASSWORD of their own.
    """
    texts: dict[str, set[tuple[str, str]]] = {}
    for each in _sources(found.values()):
        texts.setdefault(each.name, set()).add((each.file, each.text))
    several = {name for name, said in texts.items() if len(said) > 1}
    return {
        workload: [_renamed(each, workload, several) for each in outcomes]
        for workload, outcomes in found.items()
    }


def shown(outcomes: Iterable[Outcome], values: Mapping[str, str]) -> Iterator[Remark]:
    """Yield a remark for each command that holds a secret's value as it is.

    ``values`` is value → what it is called.
    """
    for each in outcomes:
        if isinstance(each, Taken) and each.path[0] in COMMANDS:
            for value in values if isinstance(each.value, str) else ():
                if value in str(each.value):
                    said = (
                        f"its {each.path[0]} shows {values[value]} to the whole fleet"
                    )
                    advice = "have a shell in the container read the variable, $$NAME"
                    yield Remark(f"{said}; {advice}", each.at)


def _sources(found: Iterable[Sequence[Outcome]]) -> Iterable[SecretSource]:
    return (e for outcomes in found for e in outcomes if isinstance(e, SecretSource))


def _renamed(outcome: Outcome, workload: str, several: set[str]) -> Outcome:
    """Return an outcome with the workload's name before that of such a secret."""
    if isinstance(outcome, SecretSource) and outcome.name in several:
        return replace(outcome, name=words.name(f"{workload}-{outcome.name}"))
    if isinstance(outcome, Taken) and outcome.path[:-1] == ("secrets",):
        name = str(outcome.path[1])
        if name in several:
            name = words.name(f"{workload}-{name}")
        return replace(outcome, path=("secrets", name))
    return outcome
