"""Loads a Compose file as a manifest; errors point into the Compose file."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import msgspec

from edge import manifest
from edge.ctl.compose import project
from edge.ctl.compose.loading import ConversionRequest
from edge.ctl.compose.models import ProjectFiles, SecretSource
from edge.ctl.compose.project import ConversionResult
from edge.ctl.compose.selection import ComposeOptions
from edge.ctl.output import terminal, toml
from edge.errors import ManifestError
from edge.manifest import Draft, Manifest
from edge.manifest.parser import MAX_MANIFEST_BYTES
from edge.model import FILE_MAX

GENERIC_FILE_STEMS = ("compose", "docker-compose", "stdin")
"""If a Compose file's name starts with one of these, its folder names the deployment."""
SERVICES_KEY = "services"


def convert_and_validate(
    text: str, file: str, files: ProjectFiles, options: ComposeOptions
) -> ConversionResult:
    """Convert a Compose file and validate the result; raise `ManifestError`."""
    stem = Path(file).name.partition(".")[0]
    name = Path(file).resolve().parent.name if stem.startswith(GENERIC_FILE_STEMS) else stem
    request = ConversionRequest(file=file, name=name, environment=dict(os.environ), options=options)
    result = project.convert_project(text, request, files)
    manifest_text = toml.format_manifest(result.content)
    if (size := len(manifest_text.encode())) > MAX_MANIFEST_BYTES:
        problem = f"cannot use this Compose file: with its env files it converts to {size} bytes"
        advice = "mount large settings as files instead"
        raise ManifestError(f"{problem} (limit: {MAX_MANIFEST_BYTES}); {advice}", file=file)
    with _compose_errors(result):
        manifest.parse(manifest_text, file=file)
    return msgspec.structs.replace(result, notices=(*result.notices, *_override_notices(file)))


def load_compose(text: str, file: str, files: ProjectFiles, options: ComposeOptions) -> Manifest:
    """Return a Compose file as a manifest with its files, and print the notices."""
    result = convert_and_validate(text, file, files, options)
    for item in result.notices:
        terminal.print_message(item)
    folder = Path(file).parent

    def read_file(name: str) -> bytes:
        known = result.files.get(name)
        return files.read(str(folder / name)) if known is None else known.encode()

    with _compose_errors(result):
        parsed = manifest.parse(toml.format_manifest(result.content), file=file)
        parsed = manifest.with_files(parsed, read_file)
    drafts = tuple(_with_compose_lines(item, result) for item in parsed.workloads)
    given = {item.name: _secret_value(item, files) for item in result.secrets}
    optional = frozenset(item.name for item in result.secrets if item.is_optional)
    return replace(
        parsed, workloads=drafts, section=SERVICES_KEY, given=given, optional_secrets=optional
    )


def _override_notices(file: str) -> Iterator[str]:
    """Yield a notice for an override file, which Compose would merge automatically."""
    path = Path(file)
    for suffix in (".yaml", ".yml") if path.suffix else ():
        other = path.with_name(f"{path.stem}.override{suffix}")
        if os.path.lexists(other):
            yield f"{other} is ignored: merge its content into {path.name}"


def _secret_value(secret: SecretSource, files: ProjectFiles) -> bytes:
    """Return a secret's value, from its file or its inline text."""
    if not secret.file:
        return secret.text.encode()
    try:
        content = files.read(secret.file)
    except OSError as error:
        why = error.strerror or error
        raise secret.at.error(f"cannot read {secret.file}: {why}") from error
    if len(content) > FILE_MAX:
        problem = f"cannot use {secret.file} as a secret: it has {len(content)} bytes"
        raise secret.at.error(f"{problem}, and a secret holds at most {FILE_MAX}")
    return content


@contextmanager
def _compose_errors(result: ConversionResult) -> Iterator[None]:
    """Make manifest errors raised in this block point to the line in the Compose file."""
    try:
        yield
    except ManifestError as error:
        raise result.map_error_to_compose_line(error) from error


def _with_compose_lines(draft: Draft, result: ConversionResult) -> Draft:
    """Return a workload with the line numbers of the Compose file."""
    origins = (result.origins.get(("workload", draft.name, key)) for key in ("image", "ports"))
    line, ports_line = (at.node.line if at else 0 for at in origins)
    return replace(draft, line=line, ports_line=ports_line)
