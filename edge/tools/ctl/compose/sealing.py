"""Turns Compose variables and mounted files that hold credentials into encrypted secrets.

This runs after translation; a guess rejects no file. A value that cannot become a secret without
changing what the program sees is an `ExposedCredential`, for which a new revision is refused.
"""

import posixpath
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count

import msgspec
from msgspec.structs import replace

from edge.errors import ManifestError
from edge.manifest import user_texts, workloads
from edge.manifest.fields import Place, Source, TomlTable
from edge.manifest.line_numbers import KeyPath
from edge.model import FILE_MAX
from edge.model.folders import Folder, FolderEntry
from edge.model.substitution import LABEL_PLACEHOLDER_PATTERN
from edge.secrets.secret_files import WORLD_READABLE_PREFIX
from edge.tools.ctl.compose import credentials, exposure, mounted_files, placeholders
from edge.tools.ctl.compose.document.nodes import YamlCursor
from edge.tools.ctl.compose.models import (
    ComposeProject,
    ExposedCredential,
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
from edge.tools.ctl.compose.script_types import PlainWordScript
from edge.tools.ctl.compose.secret_rules import PLAINTEXT_RISK
from edge.tools.ctl.compose.service import passwords, syntax
from edge.util.text_utils import join_truncated
from edge.util.units import KIB

SECRETS_PATHS = (("secrets",), ("backup", "secrets"))
SECRETS_MAX = 64  # `edge.model.Workload.secrets`
MAX_SECRET_NAME_CHARS = 58
"""The maximum length of a secret's name, leaving room for a numeric suffix."""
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
        return user_texts.text_kind(self.field.path) == "file"

    @property
    def is_for_backup(self) -> bool:
        """Return whether this variable or file belongs to the backup container."""
        return self.field.path[0] == "backup"

    @property
    def secrets_path(self) -> KeyPath:
        """Return the key path of the ``secrets`` table for this variable or file, once encrypted.

        That is the table of the workload, or of its backup.
        """
        return (*self.field.path[:-2], "secrets")

    @property
    def source(self) -> str:
        """Return a file's local path, or the name of its inline config."""
        return self.file or str(self.field.value)

    @property
    def target(self) -> str:
        """Return the variable's name, or the file's path in the container."""
        return str(self.field.path[-1])


def move_credentials_to_secrets(
    outcomes: Mapping[str, Sequence[Translation]], project: ComposeProject
) -> dict[str, list[Translation]]:
    """Return each workload's translated settings, with credentials turned into secrets."""
    result = {name: list(each) for name, each in outcomes.items()}
    entries = [e for name, own in result.items() for e in _entries(name, own, project)]
    known = _secret_values(outcomes, entries, project)
    fields = [each for own in outcomes.values() for each in manifest_fields(own)]
    names = {str(each.path[-1]) for each in fields if each.path[:-1] in SECRETS_PATHS}
    names |= {str(each.value) for each in fields if each.path == ("backup", "password_secret")}
    _check_listed_entries(fields, project)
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
            result[entry.workload] = _seal_or_report(own, entry, name, project)
        elif entry.is_file:
            plain_files.setdefault(entry.workload, []).append(entry)
        elif credentials.may_be_credential(entry.target, entry.text):
            advice = "if the value is secret, list it under `secret` in the top-level `x-edge`"
            notice = f"{entry.target} stays {PLAINTEXT_RISK}; {advice}"
            own.append(WarningNotice(notice, entry.field.at))
    value_notices = exposure.check_values(known, project)  # an iterator: only one service gets them
    for workload, own in result.items():
        own.extend([*exposure.check_settings(workload, own, known, project), *value_notices])
        own.extend(_possible_keys(plain_files.get(workload, ())))
    return result


def _possible_keys(files: Sequence[PlaintextEntry]) -> Iterator[Translation]:
    """Search mounted web scripts for possible credentials.

    Yields a `PlainWordScript` for each script that is a candidate for encryption, and then one
    warning that names all scripts with a possible credential.
    """
    doubtful = []
    for entry in files:
        keys = credentials.find_script_keys(entry.text, (entry.target, entry.file))
        if words := credentials.select_plain_words(keys, entry.text):
            yield PlainWordScript(source=entry.source, target=entry.target, words=words)
        if keys:
            doubtful.append((entry, keys[0][0]))
    if doubtful:
        names = {str(entry.field.value): name for entry, name in doubtful}
        yield WarningNotice(describe_possible_keys(names), doubtful[0][0].field.at)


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


def _check_listed_entries(fields: Sequence[ManifestField], project: ComposeProject) -> None:
    """Report the listed entries that match nothing: a typing error must not expose a secret."""
    rules = project.secret_rules
    names = {each.path[-1] for each in fields if user_texts.text_kind(each.path) == "variable"}
    named = (each for each in fields if each.path[:-1] in {*SECRETS_PATHS, ("files",)})
    names |= {str(each.value).removeprefix("$") for each in named}
    names |= {key for key, _ in exposure.find_values(project) if key in rules.public}
    mounted = (each for each in fields if user_texts.text_kind(each.path) == "file")
    sources = [posixpath.normpath(str(each.value)) for each in mounted]
    for name, at in {**rules.public, **rules.secret}.items():
        is_setting = name in rules.public and name.partition(".")[0] in project.workloads.values()
        if name in names or (is_setting and "." in name) or _is_mounted(name, sources, project):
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
    """Yield the variables and files of a workload and its backup, to search for credentials.

    If a setting occurs twice, the last one counts. Files that fill new volumes (seeds) are left to
    `edge.tools.ctl.compose.seeding`.
    """
    inline = {each.name: each for each in outcomes if isinstance(each, InlineConfig)}
    latest = {each.path: each for each in manifest_fields(outcomes)}
    covered = [each.value for path, each in latest.items() if path[0] == "secrets"]
    for path, field in latest.items():
        if not isinstance(field.value, str) or len(path) == 1:
            continue
        kind = user_texts.text_kind(path)
        entry = PlaintextEntry(workload=workload, field=field, text="", origin=field.at)
        if kind == "variable":
            yield replace(entry, text=field.value.replace("@@{", "@{"))
        elif kind != "file" or path[0] == "seeds":
            continue
        elif path[0] == "files" and field.value in inline:
            origin = project.configs[field.value].get("content") or field.at
            text = inline[field.value].text
            yield replace(entry, text=text, origin=origin)
        elif isinstance(content := _read_mount(field, project), FolderEntry):
            yield _with_content(entry, content, project)
        else:
            archive = field if isinstance(field, FolderMount) and field.is_archived else None
            for each in content.entries:
                target = f"{path[-1]}/{each.path}"
                if not each.is_folder and target not in covered:
                    inner = ManifestField(("files", target), f"{field.value}/{each.path}", field.at)
                    yield _with_content(replace(entry, field=inner, archive=archive), each, project)


def _read_mount(field: ManifestField, project: ComposeProject) -> FolderEntry | Folder:
    """Return a field's file or folder; an empty folder if it is unreadable."""
    if isinstance(field, FolderMount):
        return field.folder
    with suppress(OSError):  # loading the manifest reports it
        path = posixpath.normpath(posixpath.join(project.folder, str(field.value)))
        content = project.files.read_mount(path)
        return content if isinstance(content, FolderEntry) else content.folder
    return Folder()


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
        text.strip(): key
        for key, text in variables
        if exposure.is_secret_variable(key, text, project)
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
        return is_named or exposure.contains_secret(entry.text, entry.origin, known, project)
    if entry.source in project.secret_rules.encrypted_scripts:
        return True
    text = entry.content.content.decode(errors="replace") if entry.content else entry.text
    values = project.secret_rules.searched_values(known)
    return credentials.is_secret_config(text, (entry.target, entry.file), values) or bool(
        exposure.interpolated_secrets(text, entry.origin, known, project)
    )


def _secret_name(entry: PlaintextEntry, used: set[str]) -> str:
    """Return an unused secret name for a variable or file, independent of its value.

    A file's secret name gets a prefix that makes the file readable by every user in the container,
    like an ordinary config file. restic runs as root, and needs none.
    """
    owner = entry.workload
    if entry.is_for_backup:
        owner += "-backup"
    elif entry.is_file:
        owner = WORLD_READABLE_PREFIX + owner
    stem = syntax.to_manifest_name(f"{owner}-{posixpath.basename(entry.target)}")
    stem = stem[:MAX_SECRET_NAME_CHARS].rstrip("-")
    numbered = (f"{stem}-{number}" if number > 1 else stem for number in count(1))
    return next(name for name in numbered if name not in used)


def _seal_or_report(
    outcomes: list[Translation], entry: PlaintextEntry, name: str, project: ComposeProject
) -> list[Translation]:
    """Turn one variable or file of a workload into a secret, or report why it cannot be one."""
    at = entry.field.at
    path = entry.field.path
    target = entry.target if entry.is_file else f"${entry.target}"
    others = [e for e in outcomes if not (isinstance(e, ManifestField) and e.path == path)]
    is_listed = _is_listed_as_secret(entry, project)
    is_optional = not (is_listed or entry.is_for_backup or (entry.content and entry.content.data))
    source = SecretSource(name=name, text=entry.text, at=at, is_optional=is_optional)
    if entry.file:
        source = replace(source, file=entry.file, text="")
    sealed = [*others, ManifestField((*entry.secrets_path, name), target, at), source]
    if entry.content and entry.content.is_executable and not entry.is_for_backup:
        # It goes first, so that a config's own mode replaces it.
        sealed.insert(0, ManifestField(("permissions", target), {"mode": "0755"}, at))
    obstacle = _obstacle(entry, outcomes) or _template_obstacle(entry, project)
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
    name = entry.source if entry.is_file else entry.target
    if entry.file:
        name = project.secret_rules.format_entry(entry.file)
    warning = f"{entry.target} looks secret, but cannot be encrypted: {obstacle}"
    return [*outcomes, ExposedCredential(warning, at, name)]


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
    if "x-edge" in entry.field.at.path and not entry.is_for_backup:
        return "x-edge values are not encrypted; move the value to `environment` or `volumes`"
    if entry.content and len(entry.content.content) > FILE_MAX:
        return f"a secret has at most {FILE_MAX} bytes; separate the credential and {as_file}"
    if not entry.is_file and not passwords.is_shell_variable_name(entry.target):
        return passwords.VARIABLE_NAME_ADVICE
    if not entry.is_file and entry.text.endswith("\n"):
        return f"a secret variable cannot end in a newline; remove the newline, or {as_file}"
    paths = {each.path for each in manifest_fields(outcomes)}
    if sum(path[:-1] == entry.secrets_path for path in paths) >= SECRETS_MAX:
        return f"a service has at most {SECRETS_MAX} secrets; combine several secrets in one file"
    return ""


def _template_obstacle(entry: PlaintextEntry, project: ComposeProject) -> str:
    template = entry.text if entry.is_file else str(entry.field.value)
    if entry.is_for_backup and LABEL_PLACEHOLDER_PATTERN.search(template):
        return "placeholders are not replaced in a secret; use `backup.secrets`, and `per`"
    is_template = project.takes_placeholders and not entry.is_file
    if is_template and placeholders.has_placeholder(entry.text):
        return placeholders.PLACEHOLDER_IN_SECRET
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
