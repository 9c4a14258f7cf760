"""The options that choose whether new devices are encrypted, and who may unlock them."""

import functools
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any

import click
from msgspec import Struct

from edge.documents import schemas
from edge.encryption.labels import (
    ANY_NEIGHBOUR,
    encryption_labels,
    is_encrypted,
    unlocks_from_anywhere,
)
from edge.errors import ConfigError
from edge.names import UNLOCK_NEIGHBOUR_LABEL
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.options import NAME_PARAM
from edge.tools.ctl.output import terminal
from edge.util.text_utils import join_truncated

OPTIONS = (
    click.option(
        "--encrypt/--no-encrypt",
        default=None,
        help="Encrypt the devices' data and secrets, so that a thief cannot read them.",
    ),
    click.option(
        "--boot-offline",
        is_flag=True,
        help="With --encrypt: let any two devices of the site start without the hub.",
    ),
    click.option(
        "--boot-offline-with",
        type=NAME_PARAM,
        metavar="NODE",
        help="With --encrypt: start without the hub if this (hidden) device is on the LAN.",
    ),
    click.option(
        "--unlock-from-anywhere",
        is_flag=True,
        help="With --encrypt: let the hub unlock the devices at any address.",
    ),
)

type EncryptionLabels = Mapping[str, str] | None
"""The labels for a join token. They are empty for --no-encrypt, and None without any option."""


class _Choice(Struct, frozen=True, kw_only=True):
    encrypt: bool | None
    boot_offline: bool
    boot_offline_with: str | None
    unlock_from_anywhere: bool


def encryption_options(command: Callable[..., int | None]) -> Callable[..., int | None]:
    """Add the options to a command, which gets their `EncryptionLabels` as ``encryption``."""

    @functools.wraps(command)
    def wrapper(*arguments: object, **options: Any) -> int | None:  # noqa: ANN401 - any option
        choice = _Choice(**{name: options.pop(name) for name in _Choice.__struct_fields__})
        return command(*arguments, encryption=_build_labels(choice), **options)

    for option in reversed(OPTIONS):
        option(wrapper)
    return wrapper


def _build_labels(choice: _Choice) -> EncryptionLabels:
    if choice.boot_offline and choice.boot_offline_with:
        raise click.UsageError("use either --boot-offline or --boot-offline-with")
    if choice.boot_offline_with == ANY_NEIGHBOUR:
        problem = f"--boot-offline-with cannot name a device called {ANY_NEIGHBOUR}"
        raise click.UsageError(f"{problem}; for any neighbour, use --boot-offline")
    neighbour = ANY_NEIGHBOUR if choice.boot_offline else choice.boot_offline_with or ""
    is_anywhere = choice.unlock_from_anywhere
    if choice.encrypt:
        return encryption_labels(offline_neighbour=neighbour, from_anywhere=is_anywhere)
    if neighbour or is_anywhere:
        options = "--boot-offline, --boot-offline-with and --unlock-from-anywhere"
        raise click.UsageError(f"{options} need --encrypt")
    return None if choice.encrypt is None else {}


def format_options(encryption: EncryptionLabels) -> Iterator[str]:
    """Yield the options that pass a choice on to another command."""
    if encryption is None:
        return
    yield "--encrypt" if encryption else "--no-encrypt"
    if neighbour := encryption.get(UNLOCK_NEIGHBOUR_LABEL):
        yield "--boot-offline" if neighbour == ANY_NEIGHBOUR else f"--boot-offline-with={neighbour}"
    if unlocks_from_anywhere(encryption):
        yield "--unlock-from-anywhere"


def check_choice(fleet: Fleet, encryption: EncryptionLabels, sites: Collection[str]) -> None:
    """Raise unless new devices at ``sites`` can get this choice; print what it gives up."""
    if encryption is None:
        devices = fleet.snapshot.devices().values()
        encrypted = {e.site for e in devices if e.site in sites and is_encrypted(e.labels)}
        if encrypted:
            problem = f"there are encrypted devices at {join_truncated(sorted(encrypted))}"
            raise click.UsageError(f"{problem}; add --encrypt or --no-encrypt")
    if not encryption:
        return
    # UNTIL 0.8.0: a hub of 0.6.0 cannot unlock devices.
    hub = fleet.snapshot.hub_info()
    if hub.on_trial:
        problem = "cannot encrypt devices: the hub's upgrade could still be rolled back"
        raise ConfigError(f"{problem}; wait until `edge-hub upgrade` has ended")
    if hub.schema <= schemas.OLDEST_SCHEMA:
        problem = f"cannot encrypt devices: the hub runs {schemas.OLDEST_RELEASE}"
        raise ConfigError(f"{problem}; upgrade edge-hub first")
    for warning in _describe_trade_offs(encryption):
        terminal.print_message(f"warning: {warning}")
    terminal.print_message("note: devices unlock each other only after `edgectl node approve`")


def _describe_trade_offs(labels: Mapping[str, str]) -> Iterator[str]:
    neighbour = labels.get(UNLOCK_NEIGHBOUR_LABEL)
    is_anywhere = unlocks_from_anywhere(labels)
    if neighbour == ANY_NEIGHBOUR:
        yield "a thief who takes any two devices of the site can read them"
    elif neighbour:
        yield f"a thief who also takes {neighbour} can read these devices, so keep it hidden"
    else:
        moved = "" if is_anywhere else ", or its public address has changed"
        yield (
            "after a power cut of the whole site, these devices wait for `edgectl node unlock`"
            f" while the hub is unreachable, or if it runs at that site{moved}"
        )
    if is_anywhere:
        yield "a thief who connects a device before you run `edgectl node revoke` can read it"
