"""Finds the port that the API and the broker share, in the fleet's signed list of hubs.

It is an entry whose two URLs have the same host and port. That entry is never the first, because
devices up to 0.5.0 use the first entry's broker, and do not name their protocol by ALPN.
"""

from collections.abc import Sequence

from edge.documents import HubSite


def is_shared(site: HubSite) -> bool:
    return site.url.partition("://")[2] == site.broker.partition("://")[2]


def routes(hubs: Sequence[HubSite], *, has_proxy: bool) -> tuple[HubSite, ...]:
    """Return the hub's main address and its shared-port address, in the order to try them.

    The shared port comes first for a client with an HTTP proxy, and in a fleet whose main URL has
    that port. Other clients begin with the main entry, which their firewall is known to allow.
    """
    for site in filter(is_shared, hubs[1:]):
        return (site, hubs[0]) if has_proxy or site.url == hubs[0].url else (hubs[0], site)
    return tuple(hubs[:1])


def api_urls(hubs: Sequence[HubSite], *, has_proxy: bool) -> tuple[str, ...]:
    """Return all API URLs in the fleet's list of hubs, in the order in which to try them.

    The main and the shared-port address come first (`routes`), followed by any other entries.
    """
    return tuple(dict.fromkeys(each.url for each in (*routes(hubs, has_proxy=has_proxy), *hubs)))
