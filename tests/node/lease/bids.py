"""Bids for a lease among the devices of a test's site."""

from node.lease.manager import DesiredLease

SLOT = "shop/db.1"


def bid(site, name, term, now, reachable):
    """Ask for the lease, or give it up with term 0. Return whether the device holds it."""
    wanted = {SLOT: DesiredLease(term=term, lease=8.0)} if term else {}
    for peer, message in site[name].step(wanted, frozenset(), now):
        if peer in reachable:
            for _, reply in site[peer].receive(name, message, now):
                site[name].receive(peer, reply, now)
    return SLOT in site[name].held_leases(now)
