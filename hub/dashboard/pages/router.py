"""Maps URL paths to dashboard pages, and adds the layout that all pages share.

Rendering has no side effects: the same fleet snapshot and time give the same page.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from edge.util.text_utils import closest_match, to_single_line
from edge.web import pages as web
from hub.dashboard.model.badges import DEVICE_FILTER_LABELS
from hub.dashboard.model.devices import DeviceSummary
from hub.dashboard.model.replicas import REPLICA_LABELS
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.pages import deployment, enrol, events, filters, fleet, node, site
from hub.dashboard.pages.filters import PageFilters
from hub.dashboard.pages.rendering import HTTP_NOT_FOUND, HTTP_OK, RenderedPage, render
from hub.dashboard.parts import freshness
from hub.dashboard.parts.times import TimeFormatter

WALL_ROLLOUTS_MAX = 3
"""Maximum number of rollouts on the `/wall` page, the status view for wall-mounted screens."""
NOT_FOUND_NAME_MAX_CHARS = 80
"""The "not found" page truncates the requested name to this many characters."""
BADGE_LABELS = {**DEVICE_FILTER_LABELS, **REPLICA_LABELS}


class MenuEntry(Struct, frozen=True, kw_only=True):
    """An entry of the dashboard's navigation menu."""

    name: str
    href: str
    count: int = 0


class PageRequest(Struct, frozen=True, kw_only=True):
    """A page request, with the snapshot and the clock to render it from."""

    snapshot: DashboardSnapshot
    filters: PageFilters
    clock: TimeFormatter
    path: str
    devices: Sequence[DeviceSummary] = ()
    """The devices that the page describes, unless it is about the whole fleet."""


def render_page(
    path: str, query: str, snapshot: DashboardSnapshot, now: float
) -> RenderedPage | None:
    """Render the page at a path, or return None if there is none.

    ``query`` is the part of the URL after the ``?``.
    """
    clock = TimeFormatter(now=now, zone=snapshot.extras.zone)
    page_filters = filters.parse_page_filters(query)
    request = PageRequest(snapshot=snapshot, filters=page_filters, clock=clock, path=path)
    kind, _, name = path.removeprefix("/").partition("/")
    page = PAGES.get(kind if name else path)
    return page(request, name) if page else None


def _fleet(request: PageRequest, _name: str) -> RenderedPage:
    page = fleet.build_page(request.snapshot, request.filters, request.clock)
    title = _tab(request, page.headline.tab, request.snapshot.fleet)
    return _in_layout(request, "fleet.html", "Fleet", title=title, page=page)


def _node(request: PageRequest, name: str) -> RenderedPage:
    page = node.build_page(request.snapshot, name, request.clock)
    if page is None:
        return _missing(request, name, request.snapshot.devices, "nodes")
    title = _tab(request, page.tab, name)
    request = replace(request, devices=[page.device])
    return _in_layout(request, "node.html", "Fleet", title=title, page=page)


def _site(request: PageRequest, name: str) -> RenderedPage:
    page = site.build_page(request.snapshot, name, request.filters)
    if page is None:
        return _missing(request, name, request.snapshot.sites, "sites")
    title = _tab(request, page.tab if page.size else "no devices", name)
    request = replace(request, devices=request.snapshot.site_devices(name))
    return _in_layout(request, "site.html", "Fleet", title=title, page=page)


def _deployment(request: PageRequest, name: str) -> RenderedPage:
    page = deployment.build_page(request.snapshot, name, request.clock)
    if page is None:
        known = (each.name for each in request.snapshot.deployments)
        return _missing(request, name, known, "deployments")
    title = _tab(request, page.tab, f"{name} {page.row.version}")
    hosts = {e.row.node for e in request.snapshot.replicas.values() if e.row.deployment == name}
    devices = [each for each in request.snapshot.devices.values() if each.name in hosts]
    request = replace(request, devices=devices)
    return _in_layout(request, "deployment.html", "Rollouts", title=title, page=page)


def _deployments(request: PageRequest, _name: str) -> RenderedPage:
    rows = fleet.list_deployment_rows(request.snapshot)
    title = f"Rollouts · {request.snapshot.fleet}"
    return _in_layout(request, "deployments.html", "Rollouts", title=title, rows=rows)


def _metrics(request: PageRequest, _name: str) -> RenderedPage:
    """Render the Metrics page without its table and charts, which depend on the viewer."""
    kinds = filters.SERIES_STATE_LABELS
    title = f"Metrics · {request.snapshot.fleet}"
    return _in_layout(request, "metrics_page.html", "Metrics", title=title, kinds=kinds)


def _events(request: PageRequest, _name: str) -> RenderedPage:
    recent = request.snapshot.extras.events
    page = events.build_page(recent, request.filters, request.clock)
    title = f"Events · {request.snapshot.fleet}"
    stream = f"{web.LIVE_PREFIX}/events{request.filters.newer_events_query(page.newest)}"
    values = {"title": title, "page": page, "stream": stream, "kinds": events.FILTER_LABELS}
    return _in_layout(request, "events.html", "Events", **values)


def _enrol(request: PageRequest, _name: str) -> RenderedPage:
    page = enrol.build_page(request.snapshot, request.filters, request.clock)
    title = f"{len(request.snapshot.unapproved_devices)} pending · {request.snapshot.fleet}"
    return _in_layout(request, "enrol.html", "New devices", title=title, page=page)


def _wall(request: PageRequest, _name: str) -> RenderedPage:
    page = fleet.build_page(request.snapshot, PageFilters(), request.clock)
    changing = [e for e in request.snapshot.deployments if e.badge != "ok"][:WALL_ROLLOUTS_MAX]
    title = _tab(request, page.headline.tab, request.snapshot.fleet)
    values = {"title": title, "page": page, "changing": changing}
    return _in_layout(request, "wall.html", "Wall", is_wall=True, **values)


def _missing(request: PageRequest, name: str, known: Iterable[str], kind: str) -> RenderedPage:
    """Render the "not found" page, with the closest existing name."""
    name = to_single_line(name, at_most=NOT_FOUND_NAME_MAX_CHARS)
    suggestion = closest_match(name, known)
    values = {"name": name, "suggestion": suggestion, "kind": kind, "title": f"{name} not found"}
    return _in_layout(request, "not_found.html", "", stream="", **values)


def _tab(request: PageRequest, state: str, name: str) -> str:
    return f"{'stale' if request.snapshot.is_stale else state} · {name}"


def _in_layout(request: PageRequest, template: str, here: str, **values: object) -> RenderedPage:
    """Render a template inside the shared page layout.

    ``here`` names the menu entry to highlight. It is empty for the "not found" page.
    """
    snapshot = request.snapshot
    sources = request.devices or tuple(snapshot.devices.values())
    layout = {
        "badge_labels": BADGE_LABELS,
        "is_wall": False,
        "fleet": snapshot.fleet,
        "hubs": snapshot.extras.hubs,
        "version": snapshot.extras.version,
        "host": urlsplit(snapshot.extras.url).hostname or "",
        "clock": request.clock,
        "filters": request.filters,
        "path": request.path,
        "here": here,
        "menu": _menu(snapshot),
        "notices": freshness.list_banners(snapshot, request.clock, sources),
        "is_stale": snapshot.is_stale,
        "stream": f"{web.LIVE_PREFIX}{request.path}{request.filters.query_string()}",
    }
    return render(template, {**layout, **values}, HTTP_OK if here else HTTP_NOT_FOUND)


def _menu(snapshot: DashboardSnapshot) -> tuple[MenuEntry, ...]:
    return (
        MenuEntry(name="Fleet", href="/"),
        MenuEntry(name="Metrics", href="/series"),
        MenuEntry(name="Rollouts", href="/deployments"),
        MenuEntry(name="Events", href="/events"),
        MenuEntry(name="New devices", href="/enrol", count=len(snapshot.unapproved_devices)),
        MenuEntry(name="Wall", href="/wall"),
    )


PAGES: Mapping[str, Callable[[PageRequest, str], RenderedPage]] = {
    "/": _fleet,
    "/charts": _metrics,
    "/deployments": _deployments,
    "/enrol": _enrol,
    "/events": _events,
    "/series": _metrics,
    "/wall": _wall,
    "deployments": _deployment,
    "nodes": _node,
    "sites": _site,
}
"""URL path → the function that renders its page. For `/nodes/NAME` the key is ``nodes``."""
