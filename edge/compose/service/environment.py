"""Translates a service's ``environment`` and ``env_file``."""

import posixpath
from collections.abc import Iterator, Mapping
from errno import EFBIG

from edge import legible
from edge.compose.document import variables
from edge.compose.document.nodes import FALSE, TRUE, ScalarNode, Spot
from edge.compose.service import passwords, words
from edge.compose.shapes import ComposeService, Outcome, Remark, SecretSource, Taken


def translate(service: ComposeService) -> Iterator[Outcome]:
    """Yield the variables; ``environment`` overrides ``env_file``."""
    env: dict[str, tuple[str, Spot]] = {}
    for at in _files(service):
        env |= {name: (text, at) for name, text in _read_env_file(service, at).items()}
    unset: dict[str, Spot] = {}
    table = service.fields.get("environment")
    for name, entry in pairs(table).items() if table is not None else ():
        if entry.node.tag == "!reset":
            continue
        value = _value(name, entry, service.project.values)
        if value is None:
            env.pop(name, None)
            unset[name] = entry
        else:
            env[name] = (value, entry)
    if unset:  # one notice for all: hundreds of them would bury the other notices
        verb = "have no value and are" if len(unset) > 1 else "has no value and is"
        first = next(iter(unset.values()))
        yield Remark(f"{legible.few(unset)} {verb} not set", first)
    for name, (text, at) in env.items():
        if passwords.is_secret(name, text):
            secret = words.name(name)
            yield Taken(("secrets", secret), f"${name}", at)
            yield SecretSource(name=secret, text=text, at=at)
        else:
            yield Taken(("env", name), text.replace("@{", "@@{"), at)


def pairs(at: Spot) -> dict[str, Spot]:
    """Return the entries of a mapping, or of a list of ``NAME=value``."""
    if at.is_map or at.is_empty:
        return at.fields()
    entries: dict[str, Spot] = {}
    for item in at.items():
        name, equals, text = item.text().partition("=")
        node = ScalarNode(
            text=text,
            is_plain=not equals,
            variables=interpolated(item) if equals else (),
            file=item.node.file,
            line=item.node.line,
        )
        entries[name.strip()] = Spot(node=node, path=item.path)
    return entries


def interpolated(at: Spot) -> tuple[str, ...]:
    """Return the names of the variables that were interpolated into a value."""
    return at.node.variables if isinstance(at.node, ScalarNode) else ()


def _value(name: str, at: Spot, values: Mapping[str, str]) -> str | None:
    """Return a variable's value; an unquoted True is ``true``, as in Docker.

    Only a name written without a value takes one from ``values``. The result of an
    interpolation is always text, even if it is empty or reads ``null``.
    """
    if isinstance(at.node, ScalarNode) and at.node.variables:
        return at.node.text
    if at.is_empty:
        return values.get(name)
    text = at.text()
    is_plain = isinstance(at.node, ScalarNode) and at.node.is_plain
    return text.lower() if is_plain and text in TRUE | FALSE else text


def _files(service: ComposeService) -> tuple[Spot, ...]:
    at = service.fields.get("env_file")
    if at is None:
        return ()
    return (at,) if at.is_map else at.texts()


def _read_env_file(service: ComposeService, at: Spot) -> Mapping[str, str]:
    fields = at.fields() if at.is_map else {"path": at}
    if "path" not in fields:
        raise at.error("cannot read a file without its name: write `path: …`")
    is_raw = "format" in fields and fields["format"].text() == "raw"
    name = beside(fields["path"])
    try:
        content = service.project.beside.read(name)
    except OSError as error:
        is_optional = "required" in fields and not fields["required"].flag()
        if is_optional and error.errno != EFBIG:
            return {}
        why = error.strerror or error
        raise fields["path"].error(f"cannot read {name}: {why}") from error
    try:
        text = legible.decoded(content)
    except ValueError as error:
        raise fields["path"].error(f"cannot read {name}: {error}") from error
    entries = variables.read_file(text, name, service.project.values, is_raw=is_raw)
    return {key: value for key, value in entries.items() if value is not None}


def beside(at: Spot) -> str:
    """Return a path from a Compose file, joined to that file's folder."""
    return posixpath.normpath(
        posixpath.join(posixpath.dirname(at.node.file), at.text())
    )
