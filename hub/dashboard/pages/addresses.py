"""Which page is at which address; what every page has around it.

Pure: the same picture at the same moment makes the same page.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any
from urllib.parse import urlsplit

from msgspec import Struct

from edge.legible import line, nearest
from hub.dashboard.pages import asked, deployment, enrol, events, fleet, node, site
from hub.dashboard.pages.asked import Asked
from hub.dashboard.pages.rendering import NOT_FOUND, OK, Shown, render
from hub.dashboard.parts import verdict
from hub.dashboard.parts.times import HubClock
from hub.dashboard.seen.picture import Picture
from hub.dashboard.seen.replicas import WORDS
from hub.dashboard.seen.signs import FACETS

LIVE = "/live"
"""What stands before a page's address where its live parts are sent."""
ON_WALL = 3
"""Rollouts that a wall has room for."""
NAME_SHOWN = 80
"""Characters of a name that nobody has."""
FRAME: Mapping[str, Any] = {
    "words": {**FACETS, **WORDS},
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
"""What is around a page that nobody says anything of."""


class MenuEntry(Struct, frozen=True, kw_only=True):
    """An entry of the menu."""

    name: str
    href: str
    count: int = 0


class Request(Struct, frozen=True, kw_only=True):
    """Who asks for what, and what there is to tell."""

    picture: Picture
    asked: Asked
    clock: HubClock
    path: str
    query: str


def show(path: str, query: str, known: Picture, now: float) -> Shown | None:
    """Return the page at an address, None where there is none.

    ``query`` is what stands behind the address's ``?``.
    """
    request = Request(
        picture=known,
        asked=asked.parse(query),
        clock=HubClock(now=now, zone=known.backdrop.zone),
        path=path,
        query=query,
    )
    kind, _, name = path.removeprefix("/").partition("/")
    page = PAGES.get(kind if name else path)
    return page(request, name) if page else None


def _fleet(request: Request, _name: str) -> Shown:
    page = fleet.page(request.picture, request.asked, request.clock)
    title = f"{page.verdict.tab} · {request.picture.fleet}"
    return _framed(request, "fleet.html", "Fleet", title=title, page=page)


def _node(request: Request, name: str) -> Shown:
    page = node.page(request.picture, name, request.clock)
    if page is None:
        return _missing(request, name, request.picture.devices, "nodes")
    title = f"{page.line.word} · {name}"
    return _framed(request, "node.html", "Fleet", title=title, page=page)


def _site(request: Request, name: str) -> Shown:
    page = site.page(request.picture, name, request.asked)
    if page is None:
        sites = {each.site for each in request.picture.devices.values()}
        return _missing(request, name, sites, "sites")
    title = f"{page.tab} · {name}"
    return _framed(request, "site.html", "Fleet", title=title, page=page)


def _deployment(request: Request, name: str) -> Shown:
    page = deployment.page(request.picture, name, request.clock)
    if page is None:
        known = (each.name for each in request.picture.deployments)
        return _missing(request, name, known, "deployments")
    title = f"{page.tab} · {name} {page.row.version}"
    return _framed(request, "deployment.html", "Rollouts", title=title, page=page)


def _events(request: Request, _name: str) -> Shown:
    told = request.picture.backdrop.events
    page = events.page(told, request.asked, request.clock)
    title = f"Events · {request.picture.fleet}"
    stream = f"{LIVE}/events{request.asked.since(page.newest)}"
    return _framed(
        request, "events.html", "Events", title=title, page=page, stream=stream
    )


def _enrol(request: Request, _name: str) -> Shown:
    page = enrol.page(request.picture, request.asked, request.clock)
    title = f"{len(request.picture.waiting)} wait · {request.picture.fleet}"
    return _framed(request, "enrol.html", "New devices", title=title, page=page)


def _wall(request: Request, _name: str) -> Shown:
    page = fleet.page(request.picture, Asked(), request.clock)
    changing = [e for e in request.picture.deployments if e.sign != "ok"][:ON_WALL]
    return _framed(
        request,
        "wall.html",
        "Wall",
        title=f"Wall · {request.picture.fleet}",
        page=page,
        changing=changing,
        is_wall=True,
    )


def _missing(request: Request, name: str, known: Iterable[str], kind: str) -> Shown:
    """Return the page that says that there is none, and which one was meant."""
    name = line(name, at_most=NAME_SHOWN)
    meant = nearest(name, known)
    values = {"name": name, "meant": meant, "kind": kind, "title": f"no {name}"}
    return _framed(request, "missing.html", "", status=NOT_FOUND, stream="", **values)


def _framed(
    request: Request, template: str, here: str, *, status: int = OK, **values: object
) -> Shown:
    picture = request.picture
    around = {
        **FRAME,
        "fleet": picture.fleet,
        "hubs": picture.backdrop.hubs,
        "version": picture.backdrop.version,
        "host": urlsplit(picture.backdrop.url).hostname or "",
        "clock": request.clock,
        "asked": request.asked,
        "path": request.path,
        "here": here,
        "menu": _menu(picture),
        "notices": verdict.notices(picture, request.clock.now),
        "stream": f"{LIVE}{request.path}{request.asked.address()}",
    }
    return render(template, {**around, **values}, status)


def _menu(picture: Picture) -> tuple[MenuEntry, ...]:
    """Return the pages; of the rollouts the newest."""
    newest = max(picture.deployments, key=lambda each: each.issued_at, default=None)
    return (
        MenuEntry(name="Fleet", href="/"),
        MenuEntry(
            name="Rollouts",
            href=f"/deployments/{newest.name}" if newest else "/#deployments",
        ),
        MenuEntry(name="Events", href="/events"),
        MenuEntry(name="New devices", href="/enrol", count=len(picture.waiting)),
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
"""By their addresses, or the first part of it where a name follows."""
