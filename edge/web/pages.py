"""The dashboard's URL paths, security headers and cross-site request checks.

Both dashboard servers use this module: the hub, and `edgectl dashboard`, which proxies
the hub's pages. No page contains a key or changes anything, so the remaining goals are
that no one else can read the pages and that no foreign script runs in them.
"""

import re
from collections.abc import Mapping

DASHBOARD_SECTIONS = (
    "sites",
    "nodes",
    "deployments",
    "series",
    "charts",
    "events",
    "enrol",
    "wall",
)
"""The first path segment of every page except the fleet overview. ``/metrics`` is Prometheus's."""
STATIC_PREFIX = "/static"  # of the dashboard's static files
LIVE_PREFIX = "/live"  # of its live page updates
CONSOLE_PATH = "/do"
"""The target of a page's action links, which `edgectl dashboard` redirects to its console."""
CONSOLE_HEADER = "Tutti-Console"
"""The request header by which an edgectl that has a console asks for pages with action links."""
# Tutti's names never start with a dot or need escaping.
_NAME = r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,127}"
_PAGE = rf"(?:/|/(?:{'|'.join(DASHBOARD_SECTIONS)})(?:/{_NAME})?)"
_PATH = re.compile(rf"(?:{LIVE_PREFIX})?{_PAGE}|{STATIC_PREFIX}/{_NAME}")

SECURITY_HEADERS: Mapping[str, str] = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
        "connect-src 'self'; form-action 'self'; base-uri 'none'; "
        "frame-ancestors 'none'; worker-src 'none'"
    ),
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
}
"""Headers of every response: load only this server's files, and forbid framing and workers.

A service worker would outlive `edgectl dashboard`, and control the next server on its port.
"""
NO_CACHE_HEADERS = {"Cache-Control": "no-store"}
"""Additional headers of pages, so that browsers do not store them on disk."""


def is_dashboard_path(path: str) -> bool:
    """Return whether a path has the form of a dashboard URL.

    Other paths are rejected before routing, which rules out ``..``, escapes and a
    second host.
    """
    return _PATH.fullmatch(path) is not None


def is_cross_site(headers: Mapping[str, str]) -> bool:
    """Return whether a request comes from another site; header names are lower-case.

    A user may follow a link from anywhere. Scripts, frames and images of another site
    are refused, whatever cookies they send.
    """
    site = headers.get("sec-fetch-site", "none")
    mode = headers.get("sec-fetch-mode")
    destination = headers.get("sec-fetch-dest")
    is_navigation = mode == "navigate" and destination == "document"
    return site not in {"none", "same-origin"} and not is_navigation


def cookie_value(header: str, name: str) -> str:
    """Return the value of a cookie in a ``Cookie`` header, or "" if it is absent."""
    for pair in header.split(";"):
        key, _, value = pair.strip().partition("=")
        if key == name:
            return value
    return ""


def redirect_page(to: str) -> bytes:
    """Return the page that forwards the browser after a login link.

    An HTTP redirect would still count as cross-site if the link was on another site, so
    the browser would not send the cookie. A navigation from this page does send it.
    """
    return (
        '<!doctype html><html lang="en"><meta charset="utf-8"><title>Tutti</title>'
        f'<meta http-equiv="refresh" content="0; url={to}">'
        f'<p><a href="{to}">Continue to the dashboard</a></html>'
    ).encode()


def error_page(title: str, advice: str) -> bytes:
    """Return an HTML error page with a title and a remedy.

    Neither is escaped, so both must be trusted text; ``advice`` may contain ``<code>``.
    """
    return (
        '<!doctype html><html lang="en"><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        f"<title>{title}</title>"
        f"<main><h1>{title}</h1><p>{advice}</p></main></html>"
    ).encode()
