"""Fetches the documents of `edgectl stop` and `scale`, and builds their next versions."""

from msgspec.structs import replace

from edge.documents import Deployment, SiteStop
from edge.documents.operator_signed import stop_stream
from edge.tools.ctl.fleet import rejections
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import Snapshot


def fetch_stops(snapshot: Snapshot, name: str) -> dict[str, SiteStop]:
    """Return a deployment's orders by site, including that for `ALL_SITES`.

    Those whose signer was removed or has expired are included, because devices still obey them.
    """
    prefix = stop_stream(name, "")
    ledger = snapshot.documents(prefix)
    lapsed = (each for each, rejection in snapshot.rejected.items() if rejection.is_lapsed)
    unverified = (rejections.unverified_document(e, snapshot.rejected, ledger) for e in lapsed)
    newest = {
        each.site: each
        for each in (*ledger.newest(SiteStop).values(), *unverified)
        if isinstance(each, SiteStop) and each.name == name
    }
    return {site: stop for site, stop in sorted(newest.items()) if not stop.is_empty}


def fetch_holds(snapshot: Snapshot, name: str) -> dict[str, int]:
    """Return the revision of each site under `edgectl rollout hold`."""
    return {site: e.held_at for site, e in fetch_stops(snapshot, name).items() if e.held_at}


def is_verified(snapshot: Snapshot, stop: SiteStop) -> bool:
    return stop in snapshot.ledger.newest(SiteStop).values()


def find_stored(fleet: Fleet, order: SiteStop) -> SiteStop | None:
    """Return the last known version of an order; None if there has never been one."""
    stored = fleet.ledger.newest(SiteStop).values()
    return next((each for each in stored if each.stream == order.stream), None)


def next_stop(
    fleet: Fleet, deployment: Deployment, site: str, before: SiteStop | None = None
) -> SiteStop:
    """Return a site's next order, unsigned; it repeats ``before``, or is empty without that.

    Call `fetch_stops` first, so that the order's version is higher than that of the previous one.
    """
    version = fleet.store.next_document_version(stop_stream(deployment.name, site))
    base = before or SiteStop(
        fleet=deployment.fleet, name=deployment.name, site=site, version=version, issued_at=0
    )
    return replace(base, version=version, issued_at=fleet.now(), scope=deployment.scope)
