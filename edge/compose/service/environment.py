"""Variables of a service: from its own table, and from files beside it."""

import posixpath
from collections.abc import Iterator, Mapping
from errno import EFBIG

from edge import legible
from edge.compose.document import variables
from edge.compose.document.nodes import FALSE, TRUE, ScalarNode, Spot
from edge.compose.service import passwords, words
from edge.compose.shapes import ComposeService, Outcome, Remark, SecretSource, Taken


def translate(service: ComposeService) -> Iterator[Outcome]:
    """Yield the variables; those of the table win over those of files."""
    found: dict[str, tuple[str, Spot]] = {}
    for at in _files(service):
        found |= {name: (text, at) for name, text in _read(service, at).items()}
    unset: dict[str, Spot] = {}
    table = service.fields.get("environment")
    for name, each in pairs(table).items() if table is not None else ():
        if each.node.tag == "!reset":
            continue
        known = _value(name, each, service.project.values)
        if known is None:
            found.pop(name, None)
            unset[name] = each
        else:
            found[name] = (known, each)
    if unset:  # some files pass on hundreds, and would hide all else that is said
        said = "have no value and are" if len(unset) > 1 else "has no value and is"
        first = next(iter(unset.values()))
        yield Remark(f"{legible.few(unset)} {said} not set", first)
    for name, (text, at) in found.items():
        if passwords.is_secret(name, text):
            secret = words.name(name)
            yield Taken(("secrets", secret), f"${name}", at)
            yield SecretSource(name=secret, text=text, at=at)
        else:
            yield Taken(("env", name), text.replace("@{", "@@{"), at)


def pairs(at: Spot) -> dict[str, Spot]:
    """Return names and values, written as a table or as a list of ``NAME=value``."""
    if at.is_map or at.is_empty:
        return at.fields()
    found: dict[str, Spot] = {}
    for each in at.items():
        name, equals, text = each.text().partition("=")
        node = ScalarNode(
            text=text,
            is_plain=not equals,
            variables=interpolated(each) if equals else (),
            file=each.node.file,
            line=each.node.line,
        )
        found[name.strip()] = Spot(node=node, path=each.path)
    return found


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


def _read(service: ComposeService, at: Spot) -> Mapping[str, str]:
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
    found = variables.read_file(text, name, service.project.values, is_raw=is_raw)
    return {key: value for key, value in found.items() if value is not None}


def beside(at: Spot) -> str:
    """Return a file's name as seen from the first Compose file's folder."""
    return posixpath.normpath(
        posixpath.join(posixpath.dirname(at.node.file), at.text())
    )
