"""Translates a service's ``configs`` and ``secrets``."""

import posixpath
from collections.abc import Iterator, Mapping

from edge.ctl.compose.document.nodes import YamlCursor
from edge.ctl.compose.models import (
    ComposeService,
    InlineConfig,
    ManifestField,
    Notice,
    SecretSource,
    Translation,
)
from edge.ctl.compose.service import syntax
from edge.ctl.compose.service.environment import resolve_path

SECRETS_DIR = "/run/secrets"


def translate_configs_and_secrets(service: ComposeService) -> Iterator[Translation]:
    """Translate a Compose service's configs into files, and its secrets into encrypted ones."""
    project = service.project
    for name, target, at in _references(service, "configs"):
        source = _definition(project.configs, name, at)
        path = target if target.startswith("/") else f"/{target}"
        if (content := source.get("content")) is not None:
            yield ManifestField(("files", path), name, at)
            yield InlineConfig(name, content.text())
        elif (file := source.get("file")) is not None:
            yield ManifestField(("files", path), project.relative_path(resolve_path(file)), at)
        else:
            raise source.error("this config has no source: write `file: …` or `content: …`")
    for name, target, at in _references(service, "secrets"):
        source = _definition(project.secrets, name, at)
        path = posixpath.join(SECRETS_DIR, target)
        secret = syntax.to_manifest_name(name)
        yield ManifestField(("secrets", secret), path, at)
        if (file := source.get("file")) is not None:
            yield SecretSource(name=secret, file=resolve_path(file), at=at)
        elif (variable := source.get("environment")) is not None:
            text = project.variables.get(variable.text())
            if text is None:
                raise variable.error(f"cannot read {variable.text()}: it is not set")
            yield SecretSource(name=secret, text=text, at=at)
        else:
            full_name = f"{project.name}/{secret}"
            yield Notice(f"set this secret's value with: edgectl secret set {full_name}", at)


def _references(service: ComposeService, key: str) -> Iterator[tuple[str, str, YamlCursor]]:
    """Yield name, target path and position of each config or secret reference."""
    for entry in service.fields[key].items() if key in service.fields else ():
        if entry.is_scalar:
            yield entry.text(), entry.text(), entry
            continue
        source, target = entry.get("source"), entry.get("target")
        if source is None:
            raise entry.error("cannot mount a config or secret without a name in `source`")
        name = source.text()
        yield name, name if target is None else target.text(), entry


def _definition(known: Mapping[str, YamlCursor], name: str, at: YamlCursor) -> YamlCursor:
    if name not in known:
        names = ", ".join(sorted(known)) or "none"
        raise at.error(f"{name!r} is not a top-level config or secret; known: {names}")
    return known[name]
