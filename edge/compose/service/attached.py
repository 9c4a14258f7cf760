"""Translates a service's ``configs`` and ``secrets``."""

import posixpath
from collections.abc import Iterator, Mapping

from edge.compose.document.nodes import Spot
from edge.compose.service import words
from edge.compose.service.environment import beside
from edge.compose.shapes import (
    ComposeService,
    Outcome,
    Remark,
    SecretSource,
    Taken,
    Written,
)

SECRETS = "/run/secrets"


def translate(service: ComposeService) -> Iterator[Outcome]:
    """Yield a service's configs as files, and its secrets as sealed secrets."""
    project = service.project
    for name, target, at in _references(service, "configs"):
        source = _definition(project.configs, name, at)
        path = target if target.startswith("/") else f"/{target}"
        if (content := source.get("content")) is not None:
            yield Taken(("files", path), name, at)
            yield Written(name, content.text())
        elif (file := source.get("file")) is not None:
            yield Taken(("files", path), project.relative(beside(file)), at)
        else:
            raise source.error("cannot find this config: write `file: …`")
    for name, target, at in _references(service, "secrets"):
        source = _definition(project.secrets, name, at)
        path = posixpath.join(SECRETS, target)
        secret = words.name(name)
        yield Taken(("secrets", secret), path, at)
        if (file := source.get("file")) is not None:
            yield SecretSource(name=secret, file=beside(file), at=at)
        elif (variable := source.get("environment")) is not None:
            text = project.values.get(variable.text())
            if text is None:
                raise variable.error(f"cannot read {variable.text()}: it is not set")
            yield SecretSource(name=secret, text=text, at=at)
        else:
            full_name = f"{project.name}/{secret}"
            yield Remark(f"set its value: edgectl secret set {full_name}", at)


def _references(service: ComposeService, key: str) -> Iterator[tuple[str, str, Spot]]:
    """Yield name, target path and position of each config or secret reference."""
    for entry in service.fields[key].items() if key in service.fields else ():
        if entry.is_text:
            yield entry.text(), entry.text(), entry
            continue
        source, target = entry.get("source"), entry.get("target")
        if source is None:
            raise entry.error("cannot mount this without a name in `source`")
        name = source.text()
        yield name, name if target is None else target.text(), entry


def _definition(known: Mapping[str, Spot], name: str, at: Spot) -> Spot:
    if name not in known:
        names = ", ".join(sorted(known)) or "none"
        raise at.error(f"cannot find {name!r} at the top level; known: {names}")
    return known[name]
