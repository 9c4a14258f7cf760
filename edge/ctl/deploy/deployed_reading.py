"""Looks up the reading (`edge.ctl.compose.readings`) that a deployment was deployed with."""

from functools import cache

from edge.ctl.compose import readings
from edge.ctl.compose.selection import ReadingLookup
from edge.ctl.fleet.fleet import Fleet


def make_lookup(opened: Fleet) -> ReadingLookup:
    """Return a function that fetches a deployment once, and returns its reading."""

    @cache
    def fetch_reading(name: str) -> str:
        opened.sync_trust()
        opened.fetch(f"deployment/{name}")
        return fetched_reading(opened, name)

    return fetch_reading


def fetched_reading(opened: Fleet, name: str) -> str:
    """Return the reading of the newest revision, even if its signer's key has lapsed."""
    newest = opened.unverified_deployment(name) or opened.ledger.deployments.get(name)
    return readings.revision_reading(newest.workloads if newest else ())
