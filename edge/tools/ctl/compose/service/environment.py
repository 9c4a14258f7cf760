"""Translates a service's ``environment`` and ``env_file``."""

import posixpath
import re
from collections import ChainMap
from collections.abc import Collection, Iterator, Mapping
from errno import EFBIG, ENOENT, ENOTDIR

from msgspec.structs import replace

from edge.tools.ctl.compose import placeholders, sources
from edge.tools.ctl.compose.document.env_file import EnvFileParser
from edge.tools.ctl.compose.document.interpolation import Scope, TooLargeError
from edge.tools.ctl.compose.document.nodes import (
    YAML_FALSE_LITERALS,
    YAML_TRUE_LITERALS,
    ScalarNode,
    YamlCursor,
)
from edge.tools.ctl.compose.models import (
    ComposeService,
    ManifestField,
    Notice,
    SecretSource,
    Translation,
    WarningNotice,
)
from edge.tools.ctl.compose.service import passwords, syntax
from edge.tools.ctl.home import protected_variables
from edge.util import text_utils

_LITERAL_NAME = re.compile(r"[^$=]+=")


def translate_environment(service: ComposeService) -> Iterator[Translation]:
    """Yield a Compose service's environment variables; ``environment`` overrides ``env_file``."""
    env, unset = read_variables(service)
    if unset:  # one notice for all: hundreds of them would bury the other notices
        verb = "have no value and are" if len(unset) > 1 else "has no value and is"
        first = next(iter(unset.values()))
        yield Notice(f"{text_utils.join_truncated(unset)} {verb} not set", first)
    is_enabled = service.project.takes_placeholders
    for name, (text, at) in env.items():
        is_public = name in service.project.secret_rules.public
        if passwords.is_secret_env_variable(name, text) and not is_public:
            if is_enabled and placeholders.has_placeholder(text):
                raise at.error(f"{name} looks secret, but {placeholders.PLACEHOLDER_IN_SECRET}")
            secret = syntax.to_manifest_name(name)
            yield ManifestField(("secrets", secret), f"${name}", at)
            yield SecretSource(name=secret, text=text, at=at)
        else:
            template = placeholders.to_template(text, is_enabled=is_enabled)
            yield ManifestField(("env", name), template, at)
            if not is_enabled and placeholders.has_placeholder(text):
                advice = "to replace it, add `x-edge: {}` at the top of the file"
                yield WarningNotice(f"the placeholder in {name} stays as written; {advice}", at)


def read_variables(
    service: ComposeService,
) -> tuple[dict[str, tuple[str, YamlCursor]], dict[str, YamlCursor]]:
    """Return a service's variables with their origins, and the entries that have no value."""
    own: dict[str, tuple[str, YamlCursor]] = {}
    unset: dict[str, YamlCursor] = {}
    for name, entry in read_key_value_pairs(service.at.get_or_empty("environment")).items():
        value = entry_value(name, entry, service.project.sources.scopes[entry.node.file])
        if value is None:
            unset[name] = entry
        else:
            own[name] = (value, entry)
    env = _read_env_files(service, {name: text for name, (text, _) in own.items()}, unset) | own
    return {name: entry for name, entry in env.items() if name not in unset}, unset


def read_key_value_pairs(at: YamlCursor) -> dict[str, YamlCursor]:
    """Return the entries of a mapping, or of a list of ``NAME=value``."""
    if at.is_map or at.is_empty:
        return at.mapping_entries()
    entries: dict[str, YamlCursor] = {}
    for item in at.items():
        # A failed interpolation is reported when the value is used: a merge may replace it.
        template = ""
        error = ""
        if isinstance(item.node, ScalarNode) and _LITERAL_NAME.match(item.node.text):
            template = item.node.text
            error = item.node.interpolation_error
        name, equals, text = (template or item.text()).partition("=")
        unset = item.node.unset_variables if isinstance(item.node, ScalarNode) else ()
        node = ScalarNode(
            text=text,
            is_plain=not equals,
            variables=interpolated_names(item) if equals else (),
            unset_variables=tuple(
                replace(each, offset=max(0, each.offset - len(name) - 1)) for each in unset
            ),
            interpolation_error=error,
            file=item.node.file,
            line=item.node.line,
        )
        entries[name.strip()] = YamlCursor(node=node, path=item.path)
    return entries


def interpolated_names(at: YamlCursor) -> tuple[str, ...]:
    """Return the names of the variables that were interpolated into a value."""
    return at.node.variables if isinstance(at.node, ScalarNode) else ()


def entry_value(name: str, at: YamlCursor, scope: Scope) -> str | None:
    """Return the value of an ``environment`` entry, or None if the variable is unset.

    An entry without a value takes it from ``scope``. An unquoted True becomes ``true``, as in
    Docker. An interpolated value is always text, even if it is empty or reads ``null``.
    """
    if isinstance(at.node, ScalarNode) and at.node.variables:
        return at.node.text
    if at.is_empty and name in protected_variables.PROTECTED_VARIABLES:
        raise at.error(protected_variables.explain_refusal(name))
    if at.is_empty:
        return scope.read(name)
    text = at.text()
    is_plain = isinstance(at.node, ScalarNode) and at.node.is_plain
    return text.lower() if is_plain and text in YAML_TRUE_LITERALS | YAML_FALSE_LITERALS else text


def _files(service: ComposeService) -> tuple[YamlCursor, ...]:
    at = service.at.get_or_empty("env_file")
    return (at,) if at.is_map else at.as_list()


def _read_env_files(
    service: ComposeService, own: Mapping[str, str], unset: Collection[str]
) -> dict[str, tuple[str, YamlCursor]]:
    """Return the variables of a service's env files, each with the entry that names its file.

    A line can refer to the project's variables, to ``environment`` (``own``) and to earlier lines,
    in that order of precedence. The variables in ``unset`` do not reach the container.
    """
    project = service.project.sources.scopes[service.fields.get("env_file", service.at).node.file]
    parser = EnvFileParser(Scope(ChainMap(project.values, own), project))  # type: ignore[arg-type]
    try:  # a name without a value copies a variable without any interpolation
        project.budget.spend(sum(map(len, own.values())))
    except TooLargeError as error:
        raise service.at.error(str(error)) from error
    origins: dict[str, YamlCursor] = {}
    for at in _files(service):
        _read_env_file(service.project.sources, at, parser)
        origins |= dict.fromkeys(parser.assigned, at)
    for name in parser.scope.too_large.maps[0]:  # only now, because a later file can replace it
        if name not in unset:
            problem = f"the value of {name} is too large: mount large settings as files"
            raise origins[name].error(problem)
    for warning in parser.warnings:
        service.project.sources.warn(warning)
    usable = service.project.sources.usable_variables(parser)
    return {name: (text, origins[name]) for name, text in usable.items()}


def _read_env_file(files: sources.SourceFiles, at: YamlCursor, parser: EnvFileParser) -> None:
    fields = at.mapping_entries() if at.is_map else {"path": at}
    if "path" not in fields:
        raise at.error("this env_file entry names no file: write `path: …`")
    is_raw = "format" in fields and fields["format"].text() == "raw"
    is_optional = "required" in fields and not fields["required"].as_bool()
    name = resolve_path(fields["path"])
    try:
        text = files.read_text(name)
    except (OSError, ValueError) as error:
        code = getattr(error, "errno", None)
        problem = fields["path"].error(f"cannot read {name}: {sources.explain(error)}")
        if not at.node.is_lenient and not (is_optional and code not in {None, EFBIG}):
            raise problem from error
        if not is_optional or code not in {ENOENT, ENOTDIR}:
            files.warn(problem)
        return
    parser.parse(text, name, is_raw=is_raw, is_lenient=at.node.is_lenient)


def resolve_path(at: YamlCursor) -> str:
    """Return a path from a Compose file, joined to the folder that it is relative to."""
    return posixpath.normpath(posixpath.join(at.node.folder, at.text()))
