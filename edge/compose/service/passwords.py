"""Which variables hold a secret, and what those are called.

What is in a manifest's `env` is signed, and everybody in the fleet may read it.
The variables found here are always sealed; `edge.compose.sealing` finds more.
"""

import re
from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from edge.compose.service import words
from edge.compose.shapes import Outcome, SecretSource, Taken

_TOLD = re.compile(r"(?i)PASS|PWD|TOKEN|SECRET|(?:^|_|API|ACCESS|PRIVATE)KEYS?(?:_|$)")
_PLACE = re.compile(r"(?i)_(?:FILE|PATH|DIR|URL|ID|NAME|USER|LENGTH|EXPIRY)$")
_SWITCH = re.compile(r"(?i)|true|false|yes|no|on|off|none|\d{1,3}")
_LOGIN = re.compile(r"://[^/@:\s]*:[^/@\s]+@")
_SHELL = re.compile(r"[A-Za-z_][A-Za-z0-9_]*", re.ASCII)


def is_secret(name: str, text: str) -> bool:
    """Return whether a variable holds a password, by its name or an address in it.

    One with a dot in its name cannot: no shell could set it.
    """
    if not is_shell_name(name) or _SWITCH.fullmatch(text):
        return False
    if _LOGIN.search(text):
        return True
    return _TOLD.search(name) is not None and not _PLACE.search(name)


def is_shell_name(name: str) -> bool:
    """Return whether a shell can set a variable of this name."""
    return _SHELL.fullmatch(name) is not None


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
