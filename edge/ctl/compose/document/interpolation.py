"""Variable interpolation (``${NAME}``) and ``.env`` files.

This follows Compose with one exception: an unset variable does not silently become an
empty string. It is recorded on its node, so that all unset variables that matter can be
reported at once. Source: Compose specification, "Interpolation" and "Env_file format".
"""

import re
from collections.abc import Mapping

from msgspec.structs import replace

from edge.ctl.compose.document.nodes import ListNode, MapNode, ScalarNode, UnsetVariable, YamlNode
from edge.errors import ManifestError
from edge.manifest.scalars import quote_value

Variables = Mapping[str, str]
MAX_VARIABLE_NESTING = 20
VARIABLE_NAME_PATTERN = r"[A-Za-z_][A-Za-z0-9_]*"
_MARK = re.compile(rf"\$(?:\$|(?P<name>{VARIABLE_NAME_PATTERN})|(?P<brace>\{{)|)", re.ASCII)
_REFERENCE = re.compile(rf"\$\$|\$\{{?({VARIABLE_NAME_PATTERN})", re.ASCII)
_EXPRESSION = re.compile(
    rf"(?P<name>{VARIABLE_NAME_PATTERN})(?P<rule>:?[-?+])?(?P<word>.*)", re.ASCII | re.DOTALL
)
_BRACE = re.compile(r"\$\{|\}")
_LINE = re.compile(
    r"[ \t]*(?:export[ \t]+)?(?P<name>[^\s=:#'\"]+)[ \t]*(?:[=:][ \t]*(?P<value>"
    r"'(?:\\.|[^'\\])*'|\"(?:\\.|[^\"\\])*\"|[^\n]*))?(?P<rest>[^\n]*)(?:\n|\Z)"
)
_BLANK_LINE = re.compile(r"[ \t]*(?:#[^\n]*)?(?:\n|\Z)")
_COMMENT = re.compile(r"(?:^|[ \t]+)#.*")
_ESCAPE = re.compile(r"\\(.)", re.DOTALL)
_ESCAPED = {"n": "\n", "r": "\r", "t": "\t", "\n": ""}


class _VariableError(ValueError):
    """A ``$`` is not followed by a valid variable reference, or a ``.env`` line is invalid."""


def interpolate_tree(node: YamlNode, values: Variables) -> YamlNode:
    """Return the tree with variables substituted; aliased nodes stay shared."""
    return _interpolate(node, values, {})


def _interpolate(node: YamlNode, values: Variables, done: dict[int, YamlNode]) -> YamlNode:
    if id(node) not in done:
        if isinstance(node, ScalarNode):
            result: YamlNode = _scalar(node, values) if "$" in node.text else node
        elif isinstance(node, MapNode):
            entries = node.entries.items()
            children = {key: _interpolate(each, values, done) for key, each in entries}
            result = replace(node, entries=children)
        else:
            assert isinstance(node, ListNode)  # noqa: S101 - there are three kinds
            items = tuple(_interpolate(each, values, done) for each in node.items)
            result = replace(node, items=items)
        done[id(node)] = result
    return done[id(node)]


def _scalar(node: ScalarNode, values: Variables) -> ScalarNode:
    unset: list[UnsetVariable] = []
    try:
        text = interpolate_text(node.text, values, unset)
    except _VariableError as error:
        return replace(node, interpolation_error=str(error))
    names = tuple(name for name in _REFERENCE.findall(node.text) if name)
    return replace(node, text=text, variables=names, unset_variables=tuple(dict.fromkeys(unset)))


def interpolate_text(
    text: str, values: Variables, unset: list[UnsetVariable], depth: int = 0
) -> str:
    """Return ``text`` with variables substituted; append unset ones to ``unset``.

    Raises `ValueError` for a dollar sign that starts no valid reference.
    """
    if depth > MAX_VARIABLE_NESTING:
        raise _VariableError(f"cannot read more than {MAX_VARIABLE_NESTING} nested variables")
    parts, at = [], 0
    while mark := _MARK.search(text, at):
        parts.append(text[at : mark.start()])
        at = mark.end()
        if mark["brace"]:
            end = _closing_brace(text, at)
            parts.append(_evaluate(text[at:end], values, unset, depth))
            at = end + 1
        elif mark["name"]:
            parts.append(_value(mark["name"], values, unset))
        elif mark[0] == "$$":
            parts.append("$")
        else:
            problem = f"cannot read {quote_value(text[mark.start() :][:20])} as a variable"
            raise _VariableError(f"{problem}; write $$ for a dollar sign")
    return "".join([*parts, text[at:]])


def _closing_brace(text: str, at: int) -> int:
    """Return the index of the brace that closes the one opened before ``at``."""
    depth = 1
    for brace in _BRACE.finditer(text, at):
        depth += 1 if brace[0] == "${" else -1
        if not depth:
            return brace.start()
    problem = f"cannot find the end of variable {quote_value('${' + text[at:][:20])}"
    raise _VariableError(f"{problem}: close it with }}, or write $$ for a dollar sign")


def _evaluate(expression: str, values: Variables, unset: list[UnsetVariable], depth: int) -> str:
    """Evaluate ``NAME:-default``, ``NAME?message`` and similar expressions."""
    match = _EXPRESSION.fullmatch(expression)
    if match is None or (match["word"] and not match["rule"]):
        problem = f"cannot read {quote_value('${' + expression[:20] + '}')} as a variable"
        raise _VariableError(f'{problem}; write "${{NAME}}" or "${{NAME:-default}}"')
    name, rule, word = match["name"], match["rule"] or "", match["word"]
    is_set = bool(values.get(name)) if ":" in rule else name in values
    match rule[-1:]:
        case "-" if not is_set:
            return interpolate_text(word, values, unset, depth + 1)
        case "+":
            return interpolate_text(word, values, unset, depth + 1) if is_set else ""
        case "?" if not is_set:
            unset.append(UnsetVariable(name, interpolate_text(word, values, [], depth + 1)))
            return ""
    return _value(name, values, unset)


def _value(name: str, values: Variables, unset: list[UnsetVariable]) -> str:
    if name not in values:
        unset.append(UnsetVariable(name))
    return values.get(name, "")


def parse_env_file(
    text: str, file: str, values: Variables, *, is_raw: bool = False
) -> dict[str, str | None]:
    """Return the variables of a ``.env`` file; a name without ``=`` maps to None.

    A line may refer to earlier lines and to ``values``, which take precedence. With
    ``is_raw``, values are not unquoted or interpolated.
    """
    variables: dict[str, str | None] = {}
    known = dict(values)
    text = text.replace("\r\n", "\n")
    at = 0
    while at < len(text):
        if blank := _BLANK_LINE.match(text, at):
            at = blank.end()
            continue
        match = _LINE.match(text, at)
        try:
            if match is None:
                raise _VariableError("cannot parse this line: write NAME=value")
            name, raw = match["name"], match["value"]
            if raw is None and match["rest"].strip():
                raise _VariableError(f"cannot parse {quote_value(name)}: write NAME=value")
            variables[name] = raw if is_raw or raw is None else _unquoted(raw, known)
        except ValueError as error:
            raise ManifestError(str(error), file=file, line=text.count("\n", 0, at) + 1) from error
        known[name] = values.get(name, variables[name] or "")
        at = match.end()
    return variables


def _unquoted(raw: str, values: Variables) -> str:
    """Return a value with quotes and comment removed and variables substituted."""
    if raw.startswith("'") and len(raw) > 1 and raw.endswith("'"):
        return raw[1:-1].replace("\\'", "'")
    if raw.startswith('"') and len(raw) > 1 and raw.endswith('"'):
        text = _interpolate_strictly(raw[1:-1], values)
        return _ESCAPE.sub(lambda sign: _ESCAPED.get(sign[1], sign[1]), text)
    return _interpolate_strictly(_COMMENT.sub("", raw).strip(), values)


def _interpolate_strictly(text: str, values: Variables) -> str:
    """Substitute variables, and raise for an unset one, which is often a ``$`` in a password."""
    unset: list[UnsetVariable] = []
    result = interpolate_text(text, values, unset)
    if unset:
        problem = f"cannot substitute {unset[0].name}, which is not set"
        raise _VariableError(f"{problem}; to keep a literal $, put the value in single quotes")
    return result
