"""Loads a manifest or Compose file, with the files that it mounts."""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import islice
from pathlib import Path

import msgspec

from edge import envelope, manifest
from edge.errors import ConfigError, ManifestError
from edge.manifest import Manifest, builds, folder_archives, values
from edge.tools.ctl.compose.selection import DEFAULT_COMPOSE_OPTIONS, ComposeOptions
from edge.tools.ctl.deploy.loading import kubernetes, signed_credentials
from edge.tools.ctl.deploy.loading.project_folder import (
    FILE_TOO_LARGE_MESSAGE,
    MAX_PROJECT_FILE_BYTES,
    PathCallback,
    ProjectFolder,
)
from edge.tools.ctl.home import contexts
from edge.util.notices import warning_line
from edge.util.text_utils import decode_text
from edge.util.units import KIB
lazy from edge.tools.ctl.compose import loader  # imports the YAML parser: 50 ms
lazy from edge.tools.ctl.compose.project import ConversionResult

STDIN_NAME = "stdin"
SERVICES_KEY_PATTERN = re.compile(r"^services[ \t]*:", re.MULTILINE)
YAML_SUFFIXES = frozenset({".yaml", ".yml"})
FILE_WARNINGS_MAX = 5
SIGNING_BYTES_PER_WORKLOAD = 2 * KIB
"""Room for what signing adds to a manifest's workload, such as image digests."""


def load_manifest(
    path: Path,
    options: ComposeOptions = DEFAULT_COMPOSE_OPTIONS,
    on_read: PathCallback | None = None,
) -> Manifest:
    """Load a manifest or Compose file; the path ``-`` means stdin.

    ``on_read`` is called with each other file or folder that is looked for.
    """
    text, file = _text(path)
    with _explain_kubernetes(text, file):
        parsed = values.with_placeholder_warnings(_parse(text, file, options, on_read))
    parsed = signed_credentials.mark_public_matches(parsed)
    return builds.with_build_flags(parsed, no_cache=options.no_cache, pull=options.pull)


def _parse(text: str, file: str, options: ComposeOptions, on_read: PathCallback | None) -> Manifest:
    if is_compose(file, text) or options.is_discovered:
        project = ProjectFolder(file, Path(), on_read)
        return _with_file_warnings(loader.load_compose(text, file, project, options), project)
    if options.more_files or options.env_files:
        raise ManifestError("several -f and --env-file are for Compose files only", file=file)
    if options.profiles or options.without:
        raise ManifestError("--profile and --without are for Compose files only", file=file)
    parsed = manifest.parse(text, file=file)
    if options.node:
        parsed = manifest.bound(parsed, options.node, text)
    project = ProjectFolder(file, on_read=on_read)
    room = envelope.PAYLOAD_MAX - SIGNING_BYTES_PER_WORKLOAD * len(parsed.workloads)
    mounted = manifest.with_files(manifest.with_mounts(parsed, project.read_mount), project.read)
    parsed = folder_archives.archive_large_folders(mounted, "mounts", room)
    seeded = manifest.with_seeds(parsed, project.read_folder)
    parsed = folder_archives.archive_large_folders(seeded, "seeds", room)
    return _with_file_warnings(signed_credentials.check_manifest(mounted, seeded, parsed), project)


def _with_file_warnings(parsed: Manifest, project: ProjectFolder) -> Manifest:
    mistakes = islice(project.mistakes.values(), FILE_WARNINGS_MAX)
    return replace(parsed, notices=(*parsed.notices, *map(warning_line, mistakes)))


def convert_compose(path: Path, options: ComposeOptions) -> ConversionResult:
    """Convert a Compose file, and return the manifest with its notices."""
    text, file = _text(path)
    with _explain_kubernetes(text, file):
        return loader.convert_and_validate(text, file, ProjectFolder(file, Path()), options)


@contextmanager
def _explain_kubernetes(text: str, file: str) -> Iterator[None]:
    """Replace a parse error in this block with a clearer one if the file is for Kubernetes."""
    try:
        yield
    except ManifestError as error:
        if kubernetes.is_kubernetes(text):
            raise kubernetes.refusal(file) from error
        raise


def check_size(parsed: Manifest) -> None:
    """Raise if the workloads and their files alone are too large to be signed."""
    workloads = [each.template for each in parsed.workloads]
    size = len(msgspec.json.encode(workloads))
    if size > envelope.PAYLOAD_MAX:
        problem = f"cannot deploy {size} bytes: a deployment holds at most {envelope.PAYLOAD_MAX}"
        advice = values.size_advice(workloads) or "put large files into an image"
        raise ManifestError(f"{problem}; {advice}", file=parsed.file)


def is_compose(file: str, text: str) -> bool:
    """Return whether a file is a Compose file, by its suffix or else its content."""
    suffix = Path(file).suffix.lower()
    if suffix in YAML_SUFFIXES or suffix == ".toml":
        return suffix in YAML_SUFFIXES
    return SERVICES_KEY_PATTERN.search(text) is not None


def _text(path: Path) -> tuple[str, str]:
    """Return the text of a file or of stdin, and its name for errors."""
    if str(path) == "-":
        content = sys.stdin.buffer.read(MAX_PROJECT_FILE_BYTES + 1)
        if len(content) > MAX_PROJECT_FILE_BYTES:
            if kubernetes.is_kubernetes(decode_text(content, "replace")):
                raise kubernetes.refusal(STDIN_NAME)
            raise ManifestError(f"cannot read it: {FILE_TOO_LARGE_MESSAGE}", file=STDIN_NAME)
        return contexts.decode_text(content, STDIN_NAME, ManifestError), STDIN_NAME
    try:
        return contexts.read_text(path, MAX_PROJECT_FILE_BYTES, ManifestError), str(path)
    except ConfigError:  # such as a folder, or a large export
        refuse_kubernetes(path)
        raise


def refuse_kubernetes(path: Path) -> None:
    """Raise if a file begins with a Kubernetes object, or a folder has only such YAML files."""
    with suppress(OSError):
        paths = [path]
        if path.is_dir():
            paths = [each for each in path.iterdir() if each.suffix in {".toml", *YAML_SUFFIXES}]
        if paths and all(each.is_file() and _begins_like_kubernetes(each) for each in paths):
            raise kubernetes.refusal(str(path))


def _begins_like_kubernetes(path: Path) -> bool:
    with path.open("rb") as file:
        start = file.read(MAX_PROJECT_FILE_BYTES)
    return kubernetes.is_kubernetes(decode_text(start, "replace"))
