"""Lets the Compose converter look up which conversion rules the deployed revision used."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import cache
from typing import TYPE_CHECKING

from msgspec.structs import replace

from edge.ctl.compose import compatibility_mode
from edge.ctl.compose.selection import ComposeOptions
from edge.ctl.fleet.fleet import Fleet

if TYPE_CHECKING:
    from edge.ctl.compose.script_types import DeployedState, PlainWordScript
    from edge.manifest import Manifest


def with_lookup(fleet: Fleet, options: ComposeOptions) -> ComposeOptions:
    """Return options that read a Compose file as its deployment in this fleet was read."""
    return with_lazy_lookup(lambda: nullcontext(fleet), options)


def with_lazy_lookup(
    open_fleet: Callable[[], AbstractContextManager[Fleet]], options: ComposeOptions
) -> ComposeOptions:
    """Return Compose options that look up the deployed revision, opening the fleet on demand."""

    def fetch_reading(name: str) -> str:
        with open_fleet() as fleet:
            return newest_reading(fleet, name)

    def fetch_words(parsed: "Manifest", scripts: Sequence["PlainWordScript"]) -> "DeployedState":
        from edge.ctl.deploy.loading import deployed_words  # rarely needed

        with open_fleet() as fleet:
            return deployed_words.load_state(fleet, parsed, scripts)

    return replace(options, deployed_reading=cache(fetch_reading), deployed_words=fetch_words)


def newest_reading(fleet: Fleet, name: str) -> str:
    """Return the reading of the newest revision, even if its signer's key has lapsed."""
    newest = fleet.snapshot.newest_revision(name)
    return compatibility_mode.revision_reading(newest.workloads if newest else ())
