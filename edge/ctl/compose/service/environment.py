"""Translates a service's ``environment`` and ``env_file``."""

import posixpath
from collections.abc import Iterator, Mapping
from errno import EFBIG

from edge import text_utils
from edge.ctl.compose.document import interpolation
from edge.ctl.compose.document.nodes import (
    YAML_FALSE_LITERALS,
    YAML_TRUE_LITERALS,
    ScalarNode,
    YamlCursor,
)
from edge.ctl.compose.models import ComposeService, ManifestField, Notice, SecretSource, Translation
from edge.ctl.compose.service import passwords, syntax


def translate_environment(service: ComposeService) -> Iterator[Translation]:
    """Yield a Compose service's environment variables; ``environment`` overrides ``env_file``."""
    env: dict[str, tuple[str, YamlCursor]] = {}
    for at in _files(service):
        env |= {name: (text, at) for name, text in _read_env_file(service, at).items()}
    unset: dict[str, YamlCursor] = {}
    table = service.fields.get("environment")
    for name, entry in read_key_value_pairs(table).items() if table is not None else ():
        if entry.node.tag == "!reset":
            continue
        value = _value(name, entry, service.project.variables)
        if value is None:
            env.pop(name, None)
            unset[name] = entry
        else:
            env[name] = (value, entry)
    if unset:  # one notice for all: hundreds of them would bury the other notices
        verb = "have no value and are" if len(unset) > 1 else "has no value and is"
        first = next(iter(unset.values()))
        yield Notice(f"{text_utils.join_truncated(unset)} {verb} not set", first)
    for name, (text, at) in env.items():
        if passwords.is_secret_env_variable(name, text):
            secret = syntax.to_manifest_name(name)
            yield ManifestField(("secrets", secret), f"${name}", at)
            yield SecretSource(name=secret, text=text, at=at)
        else:
            yield ManifestField(("env", name), text.replace("@{", "@@{"), at)


def read_key_value_pairs(at: YamlCursor) -> dict[str, YamlCursor]:
    """Return the entries of a mapping, or of a list of ``NAME=value``."""
    if at.is_map or at.is_empty:
        return at.mapping_entries()
    entries: dict[str, YamlCursor] = {}
    for item in at.items():
        name, equals, text = item.text().partition("=")
        node = ScalarNode(
            text=text,
            is_plain=not equals,
            variables=interpolated_names(item) if equals else (),
            file=item.node.file,
            line=item.node.line,
        )
        entries[name.strip()] = YamlCursor(node=node, path=item.path)
    return entries


def interpolated_names(at: YamlCursor) -> tuple[str, ...]:
    """Return the names of the variables that were interpolated into a value."""
    return at.node.variables if isinstance(at.node, ScalarNode) else ()


def _value(name: str, at: YamlCursor, values: Mapping[str, str]) -> str | None:
    """Return the value of an ``environment`` entry, or None if the variable is unset.

    An entry without a value takes it from ``values``. An unquoted True becomes ``true``, as in
    Docker. An interpolated value is always text, even if it is empty or reads ``null``.
    """
    if isinstance(at.node, ScalarNode) and at.node.variables:
        return at.node.text
    if at.is_empty:
        return values.get(name)
    text = at.text()
    is_plain = isinstance(at.node, ScalarNode) and at.node.is_plain
    return text.lower() if is_plain and text in YAML_TRUE_LITERALS | YAML_FALSE_LITERALS else text


def _files(service: ComposeService) -> tuple[YamlCursor, ...]:
    at = service.fields.get("env_file")
    if at is None:
        return ()
    return (at,) if at.is_map else at.as_list()


def _read_env_file(service: ComposeService, at: YamlCursor) -> Mapping[str, str]:
    fields = at.mapping_entries() if at.is_map else {"path": at}
    if "path" not in fields:
        raise at.error("this env_file entry names no file: write `path: …`")
    is_raw = "format" in fields and fields["format"].text() == "raw"
    name = resolve_path(fields["path"])
    try:
        content = service.project.files.read(name)
    except OSError as error:
        is_optional = "required" in fields and not fields["required"].as_bool()
        if is_optional and error.errno != EFBIG:
            return {}
        why = error.strerror or error
        raise fields["path"].error(f"cannot read {name}: {why}") from error
    try:
        text = text_utils.decode_text(content)
    except ValueError as error:
        raise fields["path"].error(f"cannot read {name}: {error}") from error
    entries = interpolation.parse_env_file(text, name, service.project.variables, is_raw=is_raw)
    return {key: value for key, value in entries.items() if value is not None}


def resolve_path(at: YamlCursor) -> str:
    """Return a path from a Compose file, joined to that file's folder."""
    return posixpath.normpath(posixpath.join(posixpath.dirname(at.node.file), at.text()))
