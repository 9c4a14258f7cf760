"""Maps URL paths to dashboard pages, and adds the layout that all pages share.

It is pure: the same snapshot and time give the same page.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any
from urllib.parse import urlsplit

from msgspec import Struct

from edge.legible import line, nearest
from hub.dashboard.pages import deployment, enrol, events, filters, fleet, node, site
from hub.dashboard.pages.filters import Asked
from hub.dashboard.pages.rendering import NOT_FOUND, OK, Shown, render
from hub.dashboard.parts import headline
from hub.dashboard.parts.times import HubClock
from hub.dashboard.seen.badges import FACETS
from hub.dashboard.seen.picture import Picture
from hub.dashboard.seen.replicas import WORDS

LIVE = "/live"
"""Path prefix of a page's stream of live updates."""
ON_WALL = 3
"""Rollouts that fit on the wall display."""
NAME_SHOWN = 80
"""Characters of an unknown name that the "not found" page shows."""
FRAME: Mapping[str, Any] = {
    "badge_labels": {**FACETS, **WORDS},
    "fleet": "",
    "version": "",
    "hubs": (),
    "host": "",
    "here": "",
    "menu": (),
    "notices": (),
    "stream": "",
    "is_wall": False,
}
"""Default values for the layout template."""


class MenuEntry(Struct, frozen=True, kw_only=True):
    """An entry of the menu."""

    name: str
    href: str
    count: int = 0


class Request(Struct, frozen=True, kw_only=True):
    """A page request, with the snapshot and the clock to render it from."""

    picture: Picture
    filters: Asked
    clock: HubClock
    path: str
    query: str


def show(path: str, query: str, snapshot: Picture, now: float) -> Shown | None:
    """Render the page at a path, or return None if there is none.

    ``query`` is the part of the URL after the ``?``.
    """
    request = Request(
        picture=snapshot,
        filters=filters.parse(query),
        clock=HubClock(now=now, zone=snapshot.backdrop.zone),
        path=path,
        query=query,
    )
    kind, _, name = path.removeprefix("/").partition("/")
    page = PAGES.get(kind if name else path)
    return page(request, name) if page else None


def _fleet(request: Request, _name: str) -> Shown:
    page = fleet.page(request.picture, request.filters, request.clock)
    title = f"{page.headline.tab} · {request.picture.fleet}"
    return _in_layout(request, "fleet.html", "Fleet", title=title, page=page)


def _node(request: Request, name: str) -> Shown:
    page = node.page(request.picture, name, request.clock)
    if page is None:
        return _missing(request, name, request.picture.devices, "nodes")
    title = f"{page.line.state} · {name}"
    return _in_layout(request, "node.html", "Fleet", title=title, page=page)


def _site(request: Request, name: str) -> Shown:
    page = site.page(request.picture, name, request.filters)
    if page is None:
        sites = {each.site for each in request.picture.devices.values()}
        return _missing(request, name, sites, "sites")
    title = f"{page.tab} · {name}"
    return _in_layout(request, "site.html", "Fleet", title=title, page=page)


def _deployment(request: Request, name: str) -> Shown:
    page = deployment.page(request.picture, name, request.clock)
    if page is None:
        known = (each.name for each in request.picture.deployments)
        return _missing(request, name, known, "deployments")
    title = f"{page.tab} · {name} {page.row.version}"
    return _in_layout(request, "deployment.html", "Rollouts", title=title, page=page)


def _events(request: Request, _name: str) -> Shown:
    recent = request.picture.backdrop.events
    page = events.page(recent, request.filters, request.clock)
    title = f"Events · {request.picture.fleet}"
    stream = f"{LIVE}/events{request.filters.since(page.newest)}"
    return _in_layout(
        request, "events.html", "Events", title=title, page=page, stream=stream
    )


def _enrol(request: Request, _name: str) -> Shown:
    page = enrol.page(request.picture, request.filters, request.clock)
    title = f"{len(request.picture.waiting)} pending · {request.picture.fleet}"
    return _in_layout(request, "enrol.html", "New devices", title=title, page=page)


def _wall(request: Request, _name: str) -> Shown:
    page = fleet.page(request.picture, Asked(), request.clock)
    changing = [e for e in request.picture.deployments if e.badge != "ok"][:ON_WALL]
    return _in_layout(
        request,
        "wall.html",
        "Wall",
        title=f"Wall · {request.picture.fleet}",
        page=page,
        changing=changing,
        is_wall=True,
    )


def _missing(request: Request, name: str, known: Iterable[str], kind: str) -> Shown:
    """Render the "not found" page, with the closest existing name."""
    name = line(name, at_most=NAME_SHOWN)
    suggestion = nearest(name, known)
    values = {
        "name": name,
        "suggestion": suggestion,
        "kind": kind,
        "title": f"{name} not found",
    }
    return _in_layout(
        request, "not_found.html", "", status=NOT_FOUND, stream="", **values
    )


def _in_layout(
    request: Request, template: str, here: str, *, status: int = OK, **values: object
) -> Shown:
    snapshot = request.picture
    layout = {
        **FRAME,
        "fleet": snapshot.fleet,
        "hubs": snapshot.backdrop.hubs,
        "version": snapshot.backdrop.version,
        "host": urlsplit(snapshot.backdrop.url).hostname or "",
        "clock": request.clock,
        "filters": request.filters,
        "path": request.path,
        "here": here,
        "menu": _menu(snapshot),
        "notices": headline.notices(snapshot, request.clock.now),
        "stream": f"{LIVE}{request.path}{request.filters.query_string()}",
    }
    return render(template, {**layout, **values}, status)


def _menu(snapshot: Picture) -> tuple[MenuEntry, ...]:
    """Return the menu; "Rollouts" links to the newest deployment."""
    newest = max(snapshot.deployments, key=lambda each: each.issued_at, default=None)
    return (
        MenuEntry(name="Fleet", href="/"),
        MenuEntry(
            name="Rollouts",
            href=f"/deployments/{newest.name}" if newest else "/#deployments",
        ),
        MenuEntry(name="Events", href="/events"),
        MenuEntry(name="New devices", href="/enrol", count=len(snapshot.waiting)),
        MenuEntry(name="Wall", href="/wall"),
    )


PAGES: Mapping[str, Callable[[Request, str], Shown]] = {
    "/": _fleet,
    "/enrol": _enrol,
    "/events": _events,
    "/wall": _wall,
    "deployments": _deployment,
    "nodes": _node,
    "sites": _site,
}
"""Path, or its first segment if a name follows → the function that renders it."""
