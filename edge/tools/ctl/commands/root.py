"""`edgectl root`: lists, replaces, adds and removes the fleet's root keys.

A new key is saved before the hub learns of it, and is never deleted after a failure: devices may
already trust it, whatever the hub has answered. Running the command again uses the same key.
"""

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import click
import msgspec

from edge.errors import ConfigError, StoreError, Unreachable
from edge.sealing import SigningKey, is_key
from edge.tools.ctl.commands.operator import root_key_option
from edge.tools.ctl.fleet import trust_chain
from edge.tools.ctl.fleet.fleet import PENDING_KEY_SUFFIX, ROOT_KEY_FILE, Fleet, open_fleet
from edge.tools.ctl.home import keys
from edge.tools.ctl.keys import root_keys
from edge.tools.ctl.options import GlobalOptions, global_options, unneeded_yes_option
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.trust import recovery, root_history
from edge.util import files

RECOVERY_FILE_ADVICE = "to replace the file and its key, run `edgectl fleet recovery-file NEW_FILE`"

no_passphrase_option = click.option(
    "--no-passphrase", is_flag=True, help="Store the new key unencrypted."
)


class PublicKeyCommand(click.Command):
    """A command whose argument is a public key, which may begin with a hyphen."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        hyphenated = [each for each in args if each.startswith("-") and is_key(each)]
        if hyphenated and "--" not in args:
            args = [*(each for each in args if each not in hyphenated), "--", *hyphenated]
        return super().parse_args(ctx, args)


@click.group()
def root() -> None:
    """Rotate, add or remove the fleet's root keys."""


@root.command("list")
@global_options
def list_keys(opts: GlobalOptions) -> None:
    """List the root keys and the fleet's current fingerprint.

    A hub that was restored from an older backup gets the changes that it lacks.
    """
    with open_fleet(opts.context) as fleet:
        try:
            root_keys.sync_key_lists(fleet)
        except Unreachable as error:
            terminal.print_message(f"warning: this list may be outdated: {error}")
    newest_first = reversed(fleet.store.key_lists)
    added_at = {key: each.issued_at for each in newest_first for key in each.root.keys}
    current = fleet.trusted_keys.root.keys
    local = root_keys.local_key(fleet)
    entries = [{"key": key, "added_at": added_at[key], "local": key == local} for key in current]
    rows = (
        (key, tables.format_time(added_at[key]), root_keys.describe_location(fleet, key))
        for key in current
    )
    data = {"fingerprint": fleet.root_fingerprint, "keys": entries}
    opts.print_table(data, ("KEY", "ADDED", "LOCATION"), rows)
    if not opts.is_json:
        terminal.print_message(f"fingerprint: {fleet.root_fingerprint}")


@root.command()
@no_passphrase_option
@root_key_option
@global_options
def rotate(opts: GlobalOptions, *, no_passphrase: bool, root_key: Path | None) -> None:
    """Replace a root key with a new one in the same file, and print the new fingerprint.

    Copies of the former key stop working. Other root keys, operators, deploy keys and devices keep
    working. If the command is interrupted, run it again.
    """
    with _open_for_change(opts) as fleet:
        path = (root_key or fleet.folder / ROOT_KEY_FILE).resolve()
        pending = Path(f"{path}{PENDING_KEY_SUFFIX}")
        old = _public_key(fleet, path)
        if not fleet.is_rotation_unfinished(path):  # finishing one needs no hub
            root_keys.sync_key_lists(fleet)
        if fleet.is_rotation_unfinished(path):
            terminal.print_message(
                "finishing an interrupted rotation; rotate again for a newer key"
            )
        else:
            signer = fleet.root_key(path)
            new = _prepare_key(fleet, pending, no_passphrase=no_passphrase)
            remaining = (each for each in fleet.trusted_keys.root.keys if each != old)
            _publish(fleet, (*remaining, new.public), signer, new)
        try:
            pending.replace(path)
            files.sync_folder(path.parent)
        except OSError as error:
            problem = f"cannot move the new root key {pending} to {path}: {error.strerror}"
            raise StoreError(f"{problem}; rename it by hand") from error
        terminal.print_message(f"replaced the root key in {path}; replace your copies of that file")
        root_keys.report_removal(fleet)
        _print_result(opts, fleet, _public_key(fleet, path))


@root.command()
@click.argument("file", required=False, type=click.Path(path_type=Path, dir_okay=False))
@no_passphrase_option
@root_key_option
@global_options
def add(
    opts: GlobalOptions, file: Path | None, *, no_passphrase: bool, root_key: Path | None
) -> None:
    """Create another root key in FILE, and print the new fingerprint.

    Each root key can change the fleet's keys on its own. FILE defaults to this context's root.key.
    If FILE exists, its key is added.
    """
    with _open_for_change(opts) as fleet:
        path = file or fleet.folder / ROOT_KEY_FILE
        trust = root_keys.sync_key_lists(fleet)
        if path.exists() and _public_key(fleet, path) in trust.root.keys:
            terminal.print_message(f"{path} is already a root key; name a new file to add another")
        else:
            trust_chain.check_root_key_count(len(trust.root.keys) + 1)
            signer = fleet.root_key(root_key)
            new = _prepare_key(fleet, path, no_passphrase=no_passphrase)
            _publish(fleet, (*fleet.trusted_keys.root.keys, new.public), signer, new)
            terminal.print_message(f"added the root key in {path}")
        _print_result(opts, fleet, _public_key(fleet, path))


@root.command(cls=PublicKeyCommand)
@click.argument("key")
@root_key_option
@unneeded_yes_option
@global_options
def remove(opts: GlobalOptions, key: str, root_key: Path | None) -> None:
    """Remove the root key KEY, as `edgectl root list` shows it, and print the new fingerprint.

    Another root key must sign this, which proves that a usable one remains.
    """
    with _open_for_change(opts) as fleet:
        root_keys.sync_key_lists(fleet)
        if key not in root_history.removed_keys(fleet.ledger):
            _remove_key(fleet, key, root_key)
        terminal.print_message(f"{key} is no longer a root key")
        root_keys.report_removal(fleet)
        _print_result(opts, fleet, key)


def _remove_key(fleet: Fleet, key: str, root_key: Path | None) -> None:
    trust = fleet.trusted_keys
    if key not in trust.root.keys:
        raise not_found(f"cannot find the root key {key!r}; see `edgectl root list`")
    if key in recovery.spare_root_keys(trust):
        problem = "cannot remove this key: it belongs to the recovery file"
        raise ConfigError(f"{problem}; {RECOVERY_FILE_ADVICE}")
    trust_chain.check_root_key_count(len(trust.root.keys) - 1)
    signer = fleet.root_key(root_key)
    if signer.public == key:
        advice = "pass a key that remains with --root-key, or use `edgectl root rotate`"
        raise ConfigError(f"cannot remove a root key with its own signature; {advice}")
    earlier = root_history.fingerprints(fleet.ledger)
    _publish(fleet, (each for each in fleet.trusted_keys.root.keys if each != key), signer)
    if fleet.root_fingerprint in earlier:
        problem = "the fleet had this fingerprint before, so it does not exclude the removed key"
        terminal.print_message(f"note: {problem}; after a theft, also run `edgectl root rotate`")


@contextmanager
def _open_for_change(opts: GlobalOptions) -> Iterator[Fleet]:
    with open_fleet(opts.context) as fleet, ExitStack() as stack:
        try:
            stack.enter_context(files.lock_folder(fleet.folder, wait=False))
        except BlockingIOError as error:
            problem = "cannot change the root keys: another command on this machine is doing so"
            raise CommandExit(ExitCode.OVERTAKEN, f"{problem}; wait for it to end") from error
        yield fleet


def _public_key(fleet: Fleet, path: Path) -> str:
    """Return the public key in a root key file; raise for any other file."""
    key = keys.read(path, "root")
    if key.public in recovery.spare_root_keys(fleet.trusted_keys):
        raise ConfigError(f"cannot use {path}: it is the recovery file; {RECOVERY_FILE_ADVICE}")
    if (key.kind, key.name) != ("root", fleet.context.fleet):
        problem = f"it is not a root key of fleet {fleet.context.fleet!r}"
        raise ConfigError(f"cannot use {path}: {problem}; name another file")
    return key.public


def _prepare_key(fleet: Fleet, path: Path, *, no_passphrase: bool) -> SigningKey:
    """Create a root key file unless it exists, and return the key as it is read back from disk."""
    passphrase = None
    if not path.exists():
        passphrase = None if no_passphrase else keys.new_passphrase("the new root key")
        key = keys.generate("root", fleet.context.fleet, passphrase)
        files.create(path, msgspec.json.format(msgspec.json.encode(key)))
    elif _public_key(fleet, path) in root_history.removed_keys(fleet.ledger):
        raise ConfigError(f"cannot use {path}: it is a former root key; delete the file first")
    else:
        advice = "if that file may have been stolen too, rotate it afterwards"
        terminal.print_message(f"using the new key that is already in {path}; {advice}")
    with keys.reuse_passphrase(passphrase):
        return keys.unlock_root_key(path)


def _publish(fleet: Fleet, public_keys: Iterable[str], *signers: SigningKey) -> None:
    version = fleet.store.next_document_version("trust")
    document = trust_chain.with_root_keys(fleet.trusted_keys, public_keys, version, fleet.now())
    root_keys.publish_key_list(fleet, document, *signers)


def _print_result(opts: GlobalOptions, fleet: Fleet, key: str) -> None:
    opts.print_result({"fingerprint": fleet.root_fingerprint, "key": key}, fleet.root_fingerprint)
