"""``${NAME}`` and its kind, and the files that give such names their values.

As Compose has it, but for one thing: a name without a value is not the empty text. It
is remembered where it stands, so that whoever needs that text can refuse all at once.
Source: Compose specification, "Interpolation" and "Env_file format".
"""

import re
from collections.abc import Mapping

from msgspec.structs import replace

from edge.compose.document.nodes import Lack, ListNode, MapNode, ScalarNode, YamlNode
from edge.errors import ManifestError
from edge.manifest.scalars import shown

NESTED_MAX = 20
NAME = r"[A-Za-z_][A-Za-z0-9_]*"
_MARK = re.compile(rf"\$(?:\$|(?P<name>{NAME})|(?P<brace>\{{)|)", re.ASCII)
_REFERENCE = re.compile(rf"\$\$|\$\{{?({NAME})", re.ASCII)
_ASKED = re.compile(
    rf"(?P<name>{NAME})(?P<rule>:?[-?+])?(?P<word>.*)", re.ASCII | re.DOTALL
)
_EDGE = re.compile(r"\$\{|\}")
_LINE = re.compile(
    r"[ \t]*(?:export[ \t]+)?(?P<name>[^\s=:#'\"]+)[ \t]*(?:[=:][ \t]*(?P<value>"
    r"'(?:\\.|[^'\\])*'|\"(?:\\.|[^\"\\])*\"|[^\n]*))?(?P<rest>[^\n]*)(?:\n|\Z)"
)
_NOTHING = re.compile(r"[ \t]*(?:#[^\n]*)?(?:\n|\Z)")
_COMMENT = re.compile(r"(?:^|[ \t]+)#.*")
_ESCAPE = re.compile(r"\\(.)", re.DOTALL)
_ESCAPED = {"n": "\n", "r": "\r", "t": "\t", "\n": ""}


class _BadMarkError(ValueError):
    """A dollar sign that begins nothing."""


def fill(node: YamlNode, values: Mapping[str, str]) -> YamlNode:
    """Return a tree with values in place of variables; what is shared stays so."""
    return _fill(node, values, {})


def _fill(
    node: YamlNode, values: Mapping[str, str], known: dict[int, YamlNode]
) -> YamlNode:
    if id(node) not in known:
        if isinstance(node, ScalarNode):
            found: YamlNode = _scalar(node, values) if "$" in node.text else node
        elif isinstance(node, MapNode):
            entries = node.entries.items()
            inside = {key: _fill(each, values, known) for key, each in entries}
            found = replace(node, entries=inside)
        else:
            assert isinstance(node, ListNode)  # noqa: S101 - there are three kinds
            items = tuple(_fill(each, values, known) for each in node.items)
            found = replace(node, items=items)
        known[id(node)] = found
    return known[id(node)]


def _scalar(node: ScalarNode, values: Mapping[str, str]) -> ScalarNode:
    lacks: list[Lack] = []
    try:
        text = filled(node.text, values, lacks)
    except _BadMarkError as error:
        return replace(node, fault=str(error))
    names = tuple(name for name in _REFERENCE.findall(node.text) if name)
    return replace(node, text=text, variables=names, lacks=tuple(dict.fromkeys(lacks)))


def filled(
    text: str, values: Mapping[str, str], lacks: list[Lack], depth: int = 0
) -> str:
    """Return a text with its variables; those without a value are added to ``lacks``.

    Raises `ValueError` for a dollar sign that begins nothing.
    """
    if depth > NESTED_MAX:
        raise _BadMarkError(f"cannot read more than {NESTED_MAX} variables in another")
    parts, at = [], 0
    while mark := _MARK.search(text, at):
        parts.append(text[at : mark.start()])
        at = mark.end()
        if mark["brace"]:
            end = _end(text, at)
            parts.append(_asked(text[at:end], values, lacks, depth))
            at = end + 1
        elif mark["name"]:
            parts.append(_value(mark["name"], values, lacks))
        elif mark[0] == "$$":
            parts.append("$")
        else:
            problem = f"cannot read {shown(text[mark.start() :][:20])} as a variable"
            raise _BadMarkError(f"{problem}; write $$ for a dollar sign")
    return "".join([*parts, text[at:]])


def _end(text: str, at: int) -> int:
    """Return where the brace that was opened before ``at`` is closed."""
    depth = 1
    for edge in _EDGE.finditer(text, at):
        depth += 1 if edge[0] == "${" else -1
        if not depth:
            return edge.start()
    problem = f"cannot find the end of {shown('${' + text[at:][:20])}"
    raise _BadMarkError(f"{problem}: write }}, or $$ for a dollar sign")


def _asked(
    inside: str, values: Mapping[str, str], lacks: list[Lack], depth: int
) -> str:
    """Return what stands for ``NAME:-default``, ``NAME?problem`` and their kind."""
    match = _ASKED.fullmatch(inside)
    if match is None or (match["word"] and not match["rule"]):
        problem = f"cannot read {shown('${' + inside[:20] + '}')} as a variable"
        raise _BadMarkError(f'{problem}; write "${{NAME}}" or "${{NAME:-default}}"')
    name, rule = match["name"], match["rule"] or ""
    is_there = bool(values.get(name)) if ":" in rule else name in values
    match rule[-1:]:
        case "-" if not is_there:
            return filled(match["word"], values, lacks, depth + 1)
        case "+":
            word = match["word"]
            return filled(word, values, lacks, depth + 1) if is_there else ""
        case "?" if not is_there:
            lacks.append(Lack(name, filled(match["word"], values, [], depth + 1)))
            return ""
    return _value(name, values, lacks)


def _value(name: str, values: Mapping[str, str], lacks: list[Lack]) -> str:
    if name not in values:
        lacks.append(Lack(name))
    return values.get(name, "")


def read_file(
    text: str, file: str, values: Mapping[str, str], *, is_raw: bool = False
) -> dict[str, str | None]:
    """Return the variables of a ``.env`` file, None for a name without ``=``.

    Later lines may use earlier ones, and ``values``, which win in that. With ``is_raw``
    each value is taken as it stands.
    """
    found: dict[str, str | None] = {}
    known = dict(values)
    text = text.replace("\r\n", "\n")
    at = 0
    while at < len(text):
        if nothing := _NOTHING.match(text, at):
            at = nothing.end()
            continue
        match = _LINE.match(text, at)
        if match is None:
            line = text.count("\n", 0, at) + 1
            problem = "cannot read this as a variable: write NAME=value"
            raise ManifestError(problem, file=file, line=line)
        at = match.end()
        said = match["value"]
        if said is None and match["rest"].strip():
            line = text.count("\n", 0, match.start()) + 1
            problem = f"cannot read {shown(match['name'])} as a variable"
            raise ManifestError(f"{problem}: write NAME=value", file=file, line=line)
        name = match["name"]
        try:
            found[name] = said if is_raw or said is None else _unquoted(said, known)
        except ValueError as error:
            line = text.count("\n", 0, match.start()) + 1
            raise ManifestError(str(error), file=file, line=line) from error
        known[name] = values.get(name, found[name] or "")
    return found


def _unquoted(said: str, values: Mapping[str, str]) -> str:
    """Return a value without its quotes and comment, and with its variables."""
    if said.startswith("'") and len(said) > 1 and said.endswith("'"):
        return said[1:-1].replace("\\'", "'")
    if said.startswith('"') and len(said) > 1 and said.endswith('"'):
        text = _known(said[1:-1], values)
        return _ESCAPE.sub(lambda sign: _ESCAPED.get(sign[1], sign[1]), text)
    return _known(_COMMENT.sub("", said).strip(), values)


def _known(text: str, values: Mapping[str, str]) -> str:
    """Return a text with its variables; a dollar sign of a password is none."""
    lacks: list[Lack] = []
    found = filled(text, values, lacks)
    if lacks:
        problem = f"cannot fill in {lacks[0].name}, which has no value"
        raise _BadMarkError(f"{problem}; put a text with dollar signs into '…'")
    return found
