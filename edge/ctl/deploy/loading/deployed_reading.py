"""Looks up the reading (`edge.ctl.compose.readings`) that a deployment was deployed with."""

from functools import partial

from msgspec.structs import replace

from edge.ctl.compose import readings
from edge.ctl.compose.selection import ComposeOptions
from edge.ctl.fleet.fleet import Fleet


def with_lookup(fleet: Fleet, options: ComposeOptions) -> ComposeOptions:
    """Return options that read a Compose file as its deployment in this fleet was read."""
    return replace(options, deployed_reading=partial(newest_reading, fleet))


def newest_reading(fleet: Fleet, name: str) -> str:
    """Return the reading of the newest revision, even if its signer's key has lapsed."""
    newest = fleet.snapshot.newest_revision(name)
    return readings.revision_reading(newest.workloads if newest else ())
