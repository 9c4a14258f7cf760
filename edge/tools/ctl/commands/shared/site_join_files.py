"""Keeps a folder with a join file for each site that has no device yet.

Each file is on disk before its token is submitted. A repeated command submits the tokens that the
hub lacks, so an interruption loses no key and leaves no token without its file.
"""

import os
from collections.abc import Iterable
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from edge import joinfile
from edge.documents import Voucher
from edge.encryption.labels import split_labels
from edge.errors import ConfigError, StoreError
from edge.tools.ctl.commands.shared import join_tokens
from edge.tools.ctl.commands.shared.encryption_options import EncryptionLabels
from edge.tools.ctl.commands.shared.join_tokens import TokenRequest
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.trust import authority
from edge.util import files
from edge.util.text_utils import decode_text, join_truncated


class JoinFolder(Struct, kw_only=True):
    """What a folder of join files still needs."""

    path: Path
    missing: list[str] = field(default_factory=list)
    """The sites that need a file."""
    unusable: list[str] = field(default_factory=list)
    """The sites whose file has a token that has expired or was revoked."""
    unsubmitted: list[tuple[Voucher, bytes]] = field(default_factory=list)
    """The tokens in existing files that the hub lacks, each with its signed form."""
    tokens: list[Voucher] = field(default_factory=list)
    """The tokens of all existing files."""

    def file(self, site: str) -> Path:
        return self.path / f"{site}.toml"


def inspect_folder(fleet: Fleet, path: Path, sites: Iterable[str]) -> JoinFolder:
    """Return what the folder lacks; raise if it cannot get that. Nothing is written."""
    folder = JoinFolder(path=path)
    occupied = {each.site for each in fleet.snapshot.devices().values()}
    on_hub = {each.id for each in fleet.hub.list_join_tokens()}
    scope = fleet.local_operator.scope
    for site in (each for each in sites if each not in occupied):
        content = files.read(folder.file(site), at_most=joinfile.JOIN_MAX)
        if content is None:
            if not authority.scope_covers_device(scope, site, {}):
                problem = f"cannot create a join token for site {site}"
                raise CommandExit(ExitCode.NOT_ALLOWED, f"{problem}: it is outside your scope")
            folder.missing.append(site)
            continue
        token, signed = _parse_token(content, fleet.context.fleet, site, folder.file(site))
        folder.tokens.append(token)
        if token.closes_at <= fleet.now() or token.id in fleet.ledger.closed:
            folder.unusable.append(site)
        elif token.id not in on_hub:
            folder.unsubmitted.append((token, signed))
    return folder


def require_same_encryption(folder: JoinFolder, encryption: EncryptionLabels) -> None:
    """Raise if the folder would have join files with other encryption than the command's."""
    if encryption is None and not folder.missing:
        return
    others = (e.site for e in folder.tokens if split_labels(e.labels)[1] != (encryption or {}))
    if sites := join_truncated(others):
        problem = f"the join files for {sites} were made with other encryption options"
        advice = "repeat those options, or choose another folder"
        raise ConfigError(f"cannot use {folder.path}: {problem}; {advice}")


def _parse_token(content: bytes, fleet: str, site: str, file: Path) -> tuple[Voucher, bytes]:
    problem = f"cannot use {file}: it is not a join file for site {site} of this fleet"
    refusal = ConfigError(f"{problem}; move it away, or choose another folder")
    try:
        join = joinfile.parse(decode_text(content))
    except (ConfigError, ValueError) as error:
        raise refusal from error
    token = joinfile.voucher(join)
    if (token.fleet, token.site) != (fleet, site):
        raise refusal
    return token, join.voucher


def create_folder(folder: JoinFolder) -> None:
    """Create the folder if files are missing; raise if they cannot be written there."""
    if not folder.missing:
        return
    try:
        files.make_folder(folder.path)
    except OSError as error:
        raise StoreError(f"cannot create {folder.path}: {error.strerror}") from error
    if not os.access(folder.path, os.W_OK | os.X_OK):
        raise StoreError(f"cannot write to {folder.path}; choose another folder")


def complete_folder(fleet: Fleet, folder: JoinFolder, terms: TokenRequest) -> None:
    """Write the missing files, and submit all tokens that the hub lacks."""
    tokens = list(folder.unsubmitted)
    for site in folder.missing:
        token, join = join_tokens.sign_token(fleet, replace(terms, site=site))
        files.create(folder.file(site), joinfile.render(join).encode())
        tokens.append((token, join.voucher))
    if tokens:
        fleet.submit_signed_documents(*zip(*tokens, strict=True))
