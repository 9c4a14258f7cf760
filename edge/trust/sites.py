"""Which sites exist: a site has a record, a join token or a device, and was not removed."""

from collections.abc import Iterable

from edge.documents import SiteRecord
from edge.trust import authority
from edge.trust.ledger import Ledger


def existing_sites(ledger: Ledger) -> set[str]:
    """Return the names of the fleet's sites. One whose devices are all revoked still exists."""
    tokens = {each.site for each in ledger.vouchers.values() if each.id not in ledger.closed}
    devices = set(map(ledger.site_of, ledger.members)) - {""}
    return (ledger.newest(SiteRecord).keys() | tokens | devices) - removed_sites(ledger)


def removed_sites(ledger: Ledger) -> set[str]:
    """Return the sites that were removed, and have got no device and no join token since."""
    records = ledger.newest(SiteRecord).items()
    removed_at = {site: record.issued_at for site, record in records if record.is_removed}
    if not removed_at:
        return set()
    in_use = {ledger.site_of(each) for each in ledger.members if not ledger.is_revoked(each)}
    for token in ledger.vouchers.values():
        is_newer = token.issued_at > removed_at.get(token.site, token.issued_at)
        if is_newer and token.id not in ledger.closed:
            in_use.add(token.site)
    return removed_at.keys() - in_use


def select_in_scope(ledger: Ledger, key: str, sites: Iterable[str]) -> set[str]:
    """Return those of ``sites`` whose record an operator may read.

    A scope with labels includes the sites of its devices. A read-only operator has no scope.
    """
    operator = ledger.operators.get(key)
    if operator is None or authority.is_fleet_wide_scope(operator.scope):
        return set(sites)
    scope = operator.scope
    if not scope.labels:
        return {site for site in sites if authority.scope_covers_device(scope, site, {})}
    devices = filter(None, map(ledger.word_on, ledger.members))
    covered = {e.site for e in devices if authority.scope_covers_device(scope, e.site, e.labels)}
    return covered.union(scope.sites).intersection(sites)


def signed_zone(ledger: Ledger, site: str) -> str:
    """Return the time zone in a site's record, or ""."""
    record = ledger.newest(SiteRecord).get(site)
    return record.timezone if record else ""
