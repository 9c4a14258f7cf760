"""Turns Compose variables and mounted files that hold credentials into encrypted secrets.

This runs after translation; a guess rejects no file. A value that cannot become a secret without
changing what the program sees stays in the manifest, with a warning. These secrets are optional:
`edge.ctl.deploy.fitting.plaintext` reverts them to plain text for devices that cannot receive them.
"""

import posixpath
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count

import msgspec
from msgspec.structs import replace

from edge.ctl.compose import credentials, mounted_files, placeholders
from edge.ctl.compose.document.nodes import MAX_COLLECTION_ENTRIES, YamlCursor
from edge.ctl.compose.models import (
    ComposeProject,
    FolderMount,
    InlineConfig,
    ManifestField,
    Notice,
    SecretSource,
    Translation,
    WarningNotice,
    build_workload_table,
    manifest_fields,
)
from edge.ctl.compose.service import environment, passwords, syntax
from edge.errors import ManifestError
from edge.manifest import workloads
from edge.manifest.fields import Place, Source, TomlTable
from edge.model import FILE_MAX
from edge.model.folders import FolderEntry
from edge.secrets.secret_files import WORLD_READABLE_PREFIX
from edge.substitution import LABEL_PLACEHOLDER_PATTERN
from edge.util.text_utils import join_truncated
from edge.util.units import KIB

COMMAND_FIELDS = frozenset({"command", "entrypoint", "health"})
SECRETS_MAX = 64  # `edge.model.Workload.secrets`
MAX_SECRET_NAME_CHARS = 58
"""The maximum length of a secret's name, leaving room for a numeric suffix."""
PLAINTEXT_RISK = "readable by every operator and in the hub's backups"
NO_UNDO_RISK = "an edit is deployed as a secret rotation, which `rollout undo` does not revert"


class PlaintextEntry(msgspec.Struct, frozen=True, kw_only=True):
    """A variable or file of a workload that would be signed in plain text."""

    workload: str
    field: ManifestField
    text: str
    file: str = ""
    """The local file that ``text`` was read from, if any."""
    content: FolderEntry | None = None
    """That file. Binary content is decoded only when it is searched, so ``text`` is then ""."""
    origin: YamlCursor
    """The position of ``text`` in the Compose file."""
    archive: FolderMount | None = None
    """The large folder that has this file. It is not sent unless its credentials are encrypted."""

    @property
    def is_file(self) -> bool:
        """Return whether this entry is a mounted file rather than an environment variable."""
        return self.field.path[0] == "files"

    @property
    def target(self) -> str:
        """Return the variable's name, or the file's path in the container."""
        return str(self.field.path[1])


def move_credentials_to_secrets(
    outcomes: Mapping[str, Sequence[Translation]], project: ComposeProject
) -> dict[str, list[Translation]]:
    """Return each workload's translated settings, with credentials turned into secrets."""
    result = {name: list(each) for name, each in outcomes.items()}
    entries = [e for name, own in result.items() for e in _entries(name, own, project)]
    known = _secret_values(outcomes, entries, project)
    paths = (field.path for own in outcomes.values() for field in manifest_fields(own))
    names = {str(path[1]) for path in paths if path[:-1] == ("secrets",)}
    _check_listed_entries(outcomes, project)
    verdicts: dict[tuple[str, str], bool] = {}  # several services may mount one large folder
    plain_files: dict[str, list[PlaintextEntry]] = {}
    for entry in entries:
        own = result[entry.workload]
        if entry.archive and not any(each is entry.archive for each in own):
            continue  # it has become a volume
        listed = _is_listed_as_secret(entry, project)
        if listed is False or not (entry.text or (entry.content and entry.content.data)):
            continue
        key = entry.file, posixpath.basename(entry.target)
        if not entry.file or key not in verdicts:
            verdicts[key] = listed or _holds_credential(entry, known, project)
        if verdicts[key]:
            name = _secret_name(entry, names)
            names.add(name)
            result[entry.workload] = _seal_or_warn(own, entry, name, project)
        elif entry.is_file:
            plain_files.setdefault(entry.workload, []).append(entry)
        elif credentials.may_be_credential(entry.target, entry.text):
            advice = "if the value is secret, list it under `secret` in the top-level `x-edge`"
            notice = f"{entry.target} stays {PLAINTEXT_RISK}; {advice}"
            own.append(WarningNotice(notice, entry.field.at))
    for own in result.values():
        own += [*_command_warnings(own, known, project)]
    for workload, files in plain_files.items():
        result[workload] += _possible_key_warnings(files)
    return result


def _possible_key_warnings(files: Sequence[PlaintextEntry]) -> Iterator[WarningNotice]:
    names = [credentials.find_possible_key(e.text, (e.target, e.file)) for e in files]
    doubtful = [(entry, name) for entry, name in zip(files, names, strict=True) if name]
    if doubtful:
        keys = {str(entry.field.value): name for entry, name in doubtful}
        yield WarningNotice(describe_possible_keys(keys), doubtful[0][0].field.at)


def describe_possible_keys(keys: Mapping[str, str]) -> str:
    """Return the warning about scripts that cannot be classified; ``keys`` is file → name."""
    places = join_truncated([f"{name} in {file}" for file, name in keys.items()])
    return (
        f"possible keys stay {PLAINTEXT_RISK}: {places}; list each file or its folder under"
        " `secret` or `public` in the top-level `x-edge`, and move a real key out of a file over"
        f" {FILE_MAX // KIB}KiB"
    )


def _is_listed_as_secret(entry: PlaintextEntry, project: ComposeProject) -> bool | None:
    rules = project.secret_rules
    if entry.file:
        return rules.is_secret_path(entry.file)
    return rules.is_secret_name(str(entry.field.value) if entry.is_file else entry.target)


def _check_listed_entries(
    outcomes: Mapping[str, Sequence[Translation]], project: ComposeProject
) -> None:
    """Report the listed entries that match nothing: a typing error must not expose a secret."""
    rules = project.secret_rules
    fields = [each for own in outcomes.values() for each in manifest_fields(own)]
    names = {each.path[-1] for each in fields if each.path[0] == "env"}
    names |= {str(e.value).removeprefix("$") for e in fields if e.path[0] in {"secrets", "files"}}
    mounted = (each for each in fields if each.path[0] in {"files", "mounts", "seeds"})
    sources = [posixpath.normpath(str(each.value)) for each in mounted]
    for name, at in {**rules.public, **rules.secret}.items():
        if name in names or _is_mounted(name, sources, project):
            continue
        problem = f"{name} is no variable, mounted file or mounted folder of a deployed service"
        error = at.error(f"{problem}: correct or remove this entry")
        if name in rules.secret and not project.has_unselected_services:
            raise error
        project.sources.warn(error)


def _is_mounted(path: str, sources: Sequence[str], project: ComposeProject) -> bool:
    """Return whether a relative path exists, and contains or is inside one of ``sources``."""
    overlaps = (f"{path}/".startswith(f"{e}/") or e.startswith(f"{path}/") for e in sources)
    if "." in {path, *sources} or any(overlaps):
        with suppress(OSError):
            return project.files.list_file_sizes(posixpath.join(project.folder, path)) is not None
    return False


def _entries(
    workload: str, outcomes: Sequence[Translation], project: ComposeProject
) -> Iterator[PlaintextEntry]:
    """Yield a workload's environment variables and mounted files; the last duplicate wins."""
    inline = {each.name: each for each in outcomes if isinstance(each, InlineConfig)}
    latest = {each.path: each for each in manifest_fields(outcomes)}
    covered = [each.value for path, each in latest.items() if path[0] == "secrets"]
    for path, field in latest.items():
        if not isinstance(field.value, str):
            continue
        entry = PlaintextEntry(workload=workload, field=field, text="", origin=field.at)
        if path[:-1] == ("env",):
            yield replace(entry, text=field.value.replace("@@{", "@{"))
        elif path[:-1] == ("files",) and field.value in inline:
            origin = project.configs[field.value].get("content") or field.at
            text = inline[field.value].text
            yield replace(entry, text=text, origin=origin)
        elif isinstance(field, FolderMount):
            for each in field.folder.entries:
                target = f"{path[1]}/{each.path}"
                if not each.is_folder and target not in covered:
                    inner = ManifestField(("files", target), f"{field.value}/{each.path}", field.at)
                    archive = field if field.is_archived else None
                    yield _with_content(replace(entry, field=inner, archive=archive), each, project)
        elif file := mounted_files.read_file(field, outcomes, project):
            yield _with_content(entry, file, project)


def _with_content(
    entry: PlaintextEntry, file: FolderEntry, project: ComposeProject
) -> PlaintextEntry:
    return replace(
        entry,
        file=posixpath.normpath(posixpath.join(project.folder, str(entry.field.value))),
        text=file.text,
        content=file,
    )


def _read_text(file: str, project: ComposeProject) -> str:
    """Return a file's text, or "" if it is invalid; a later step reports why."""
    with suppress(OSError, UnicodeDecodeError):
        content = project.files.read(file)
        if len(content) <= FILE_MAX and b"\0" not in content:
            return content.decode()
    return ""


def _secret_values(
    outcomes: Mapping[str, Sequence[Translation]],
    entries: Sequence[PlaintextEntry],
    project: ComposeProject,
) -> dict[str, str]:
    """Return value → name for all secrets, and for variables whose name suggests a secret."""
    variables = ((each.target, each.text) for each in entries if not each.is_file)
    names = {
        text.strip(): key for key, text in variables if _is_secret_variable(key, text, project)
    }
    for own in outcomes.values():
        for each in own:
            if isinstance(each, SecretSource):
                text = _read_text(each.file, project) if each.file else each.text
                names[text.strip()] = each.name
    names.pop("", None)
    return names


def _holds_credential(
    entry: PlaintextEntry, known: Mapping[str, str], project: ComposeProject
) -> bool:
    if not entry.is_file:
        is_named = credentials.is_credential(entry.target, entry.text)
        return is_named or _contains_secret(entry.text, entry.origin, known, project)
    text = entry.content.content.decode(errors="replace") if entry.content else entry.text
    is_small_script = len(text) <= FILE_MAX and entry.target.endswith((".sql", ".sh"))
    values = project.secret_rules.searched_values(known)
    return (
        credentials.is_secret_file(text, (entry.target, entry.file), values)
        or _has_interpolated_secret(text, entry.origin, known, project)
        or (is_small_script and credentials.contains_sql_password(text))
    )


def _is_secret_variable(name: str, value: str, project: ComposeProject) -> bool:
    listed = project.secret_rules.is_secret_name(name)
    return credentials.is_credential(name, value) if listed is None else listed


def _contains_secret(
    text: str,
    origin: YamlCursor,
    known: Mapping[str, str],
    project: ComposeProject,
) -> bool:
    """Return whether a text looks like a credential or was interpolated from a secret."""
    if _has_interpolated_secret(text, origin, known, project):
        return True
    return credentials.contains_secret_value(text, known) or credentials.contains_credential(text)


def _has_interpolated_secret(
    text: str, origin: YamlCursor, known: Mapping[str, str], project: ComposeProject
) -> bool:
    nodes = origin.walk_descendants(MAX_COLLECTION_ENTRIES)  # a command line may be a list
    for name in (name for cursor in nodes for name in environment.interpolated_names(cursor)):
        value = project.variables.get(name, "")
        is_secret = value in known or _is_secret_variable(name, value, project)
        if is_secret and value in text:
            return True
    return False


def _secret_name(entry: PlaintextEntry, used: set[str]) -> str:
    """Return an unused secret name for a variable or file, independent of its value.

    A file's secret name gets a prefix that makes the file readable by every user in the container,
    like an ordinary config file.
    """
    prefix = WORLD_READABLE_PREFIX if entry.is_file else ""
    stem = syntax.to_manifest_name(f"{prefix}{entry.workload}-{posixpath.basename(entry.target)}")
    stem = stem[:MAX_SECRET_NAME_CHARS].rstrip("-")
    numbered = (f"{stem}-{number}" if number > 1 else stem for number in count(1))
    return next(name for name in numbered if name not in used)


def _seal_or_warn(
    outcomes: list[Translation], entry: PlaintextEntry, name: str, project: ComposeProject
) -> list[Translation]:
    """Turn one variable or file of a workload into a secret, or add a warning if impossible."""
    at = entry.field.at
    path = entry.field.path
    target = entry.target if entry.is_file else f"${entry.target}"
    others = [e for e in outcomes if not (isinstance(e, ManifestField) and e.path == path)]
    is_listed = _is_listed_as_secret(entry, project)
    is_optional = not (is_listed or (entry.content and entry.content.data))
    source = SecretSource(name=name, text=entry.text, at=at, is_optional=is_optional)
    if entry.file:
        source = replace(source, file=entry.file, text="")
    sealed = [*others, ManifestField(("secrets", name), target, at), source]
    if entry.content and entry.content.is_executable:
        # It goes first, so that a config's own mode replaces it.
        sealed.insert(0, ManifestField(("permissions", target), {"mode": "0755"}, at))
    obstacle = _obstacle(entry, outcomes) or _template_obstacle(entry, outcomes, project)
    obstacle = obstacle or _new_rejection(entry, outcomes, sealed, project)
    if is_listed and obstacle:
        raise at.error(f"cannot encrypt {entry.file or entry.target}: {obstacle}")
    if is_listed:
        return sealed
    if not obstacle:
        notice = f"{target} seems to hold a credential, so it becomes a secret"
        return [*sealed, Notice(f"{notice}: {NO_UNDO_RISK}", at)] if entry.is_file else sealed
    if entry.archive:
        return _without_folder(outcomes, entry.archive, f"{entry.file} looks secret: {obstacle}")
    warning = f"{entry.target} looks secret but stays {PLAINTEXT_RISK}: {obstacle}"
    return [*outcomes, WarningNotice(warning, at)]


def _without_folder(
    outcomes: Sequence[Translation], folder: FolderMount, problem: str
) -> list[Translation]:
    """Replace a large folder with a volume, and drop the secrets that were taken from it."""
    # Only the fields that were made from this folder share its position.
    own = (
        e
        for e in outcomes
        if not isinstance(e, Notice | ManifestField | SecretSource) or e.at is not folder.at
    )
    notice = WarningNotice(f"{folder.value} is not mounted from here: {problem}", folder.at)
    return [*own, *folder.fallback, notice]


def _obstacle(entry: PlaintextEntry, outcomes: Sequence[Translation]) -> str:
    """Return why a variable or file cannot become a secret, with the remedy; "" if it can."""
    as_file = "pass it as a file under `secrets`"
    if "x-edge" in entry.field.at.path:
        return "x-edge values are not encrypted; move the value to `environment` or `volumes`"
    if entry.content and len(entry.content.content) > FILE_MAX:
        return f"a secret has at most {FILE_MAX} bytes; separate the credential and {as_file}"
    if not entry.is_file and not passwords.is_shell_variable_name(entry.target):
        rule = "the name of a secret variable may contain only letters, digits and _"
        return f"{rule}; use such a name if the program accepts one, or {as_file}"
    if not entry.is_file and entry.text.endswith("\n"):
        return f"a secret variable cannot end in a newline; remove the newline, or {as_file}"
    paths = {each.path for each in manifest_fields(outcomes)}
    if sum(path[0] == "secrets" for path in paths) >= SECRETS_MAX:
        return f"a service has at most {SECRETS_MAX} secrets; combine several secrets in one file"
    return ""


def _template_obstacle(
    entry: PlaintextEntry, outcomes: Sequence[Translation], project: ComposeProject
) -> str:
    if not entry.is_file and placeholders.has_placeholder(entry.text, project.placeholder_keys):
        return placeholders.PLACEHOLDER_IN_SECRET
    is_single_file = entry.is_file and any(each is entry.field for each in outcomes)
    if is_single_file and LABEL_PLACEHOLDER_PATTERN.search(entry.text) and project.is_legacy():
        return "@{label} is not replaced in a secret; move the credential to another file"
    return ""


def _new_rejection(
    entry: PlaintextEntry,
    plain: Sequence[Translation],
    sealed: Sequence[Translation],
    project: ComposeProject,
) -> str:
    """Return the error that encrypting an entry would add to its workload, or "".

    An existing error must not keep it in plain text, because a later step may resolve that error.
    """
    problem = _rejection(entry.workload, sealed, project)
    return problem if problem and problem != _rejection(entry.workload, plain, project) else ""


def _rejection(workload: str, outcomes: Sequence[Translation], project: ComposeProject) -> str:
    """Return why the manifest parser rejects a workload, or ""."""
    table, _ = build_workload_table(mounted_files.choose_keys(outcomes, project))
    place = Place(source=Source(text=""))
    try:
        workloads.read_workload(workload, TomlTable(content=table, place=place), project.name)
    except ManifestError as error:
        return error.problem
    return ""


def _command_warnings(
    outcomes: Sequence[Translation], known: Mapping[str, str], project: ComposeProject
) -> Iterator[Notice]:
    """Warn of each command line that contains a credential; commands cannot be encrypted."""
    commands: dict[str, list[ManifestField]] = {}
    for part in manifest_fields(outcomes):
        if part.path[0] in COMMAND_FIELDS:
            commands.setdefault(str(part.path[0]), []).append(part)
    for field, parts in commands.items():
        line = " ".join(_command_line(each.value) for each in parts)
        long_enough = (value for value in known if len(value) >= credentials.MIN_SECRET_CHARS)
        names = [known[value] for value in long_enough if value in line]
        if names or _contains_secret(line, parts[0].at, known, project):
            shown = join_truncated(names) or "a credential"
            advice = "pass it in `environment` and write $$NAME in a shell command"
            problem = f"the service's {field} shows {shown} to the whole fleet"
            yield WarningNotice(f"{problem}; {advice}", parts[0].at)


def _command_line(value: object) -> str:
    """Return a command as one string: a list is joined with spaces."""
    return " ".join(map(str, value)) if isinstance(value, list) else str(value)
