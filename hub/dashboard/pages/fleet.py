"""The overview page: fleet health, items that need attention, sites, deployments."""

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.health import Kind
from edge.util.text_utils import pluralise
from hub.dashboard.model.badges import DEVICE_FILTER_LABELS, WORST_FIRST, Badge, count_badges
from hub.dashboard.model.deployments import DeploymentSummary
from hub.dashboard.model.devices import DeviceSummary, group_by_site
from hub.dashboard.model.jobs import JobSummary
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.pages.filters import PAGE_SIZE, PageFilters
from hub.dashboard.parts import attention, headline, recoveries, revisions, verdict
from hub.dashboard.parts.attention import AttentionItem
from hub.dashboard.parts.headline import Headline
from hub.dashboard.parts.recoveries import AutoRecovery
from hub.dashboard.parts.revisions import FleetRevision
from hub.dashboard.parts.times import TimeFormatter

BADGES_PER_SITE_MAX = 24
"""The largest site that shows one status badge per device. Larger sites show only counts."""
WIDE_TILE_MIN_DEVICES = 11
SITES_SHOWN_MAX = 300
"""Maximum number of sites on the overview page. A larger fleet shows only unhealthy sites."""
EMPTY_SITES_SHOWN_MAX = 24
PROBLEMS_SHOWN_MAX = 30
TILE_STYLES: dict[Badge, tuple[str, str]] = {
    "down": ("tint-down", "down"),
    "warning": ("tint-warning", "degraded"),
    "offline": ("tint-muted", "offline"),
    "isolated": ("tint-isolated", "isolated"),
    "new": ("tint-new", "new"),
    "closed": ("tint-muted", "closed"),
}
"""A site's worst badge → the CSS class and the label of its tile."""
FAULT_BADGES = TILE_STYLES.keys() - {"new", "closed"}

DeploymentRow = tuple[DeploymentSummary, Sequence[FleetRevision]]
"""A deployment, and the revisions that its sites run."""


class SiteTile(Struct, frozen=True, kw_only=True):
    """A site on the overview map, with one badge per device."""

    name: str
    href: str
    tint: str
    badge: Badge
    state: str
    """The label next to the site's name: the number of unhealthy devices, or of all devices."""
    badges: Sequence[Badge]
    """One status badge per device, or none if the site has too many devices to show."""
    counts: Mapping[Badge, int]

    @property
    def is_wide(self) -> bool:
        """Return whether the tile spans two columns."""
        return len(self.badges) >= WIDE_TILE_MIN_DEVICES or not self.badges


class FleetPage(Struct, frozen=True, kw_only=True):
    """The data of the overview page."""

    headline: Headline
    attention: Sequence[AttentionItem]
    more_attention: int
    recoveries: Sequence[AutoRecovery]
    count_text: str
    """Text that gives the number of sites and devices, or of the sites matching the filters."""
    facets: Mapping[Badge, str]
    """Status badge → the text of its filter button: a label and the number of devices."""
    tiles: Sequence[SiteTile]
    more_sites: int
    """Number of sites that are not shown."""
    empty_sites: Sequence[str]
    """The first of the matching sites that have no device."""
    more_empty_sites: int
    rows: Sequence[DeviceSummary]
    row_count: int
    jobs: Sequence[JobSummary]
    more_jobs: int
    deployment_rows: Sequence[DeploymentRow]


def build_page(
    snapshot: DashboardSnapshot, filters: PageFilters, clock: TimeFormatter
) -> FleetPage:
    """Build the overview page with the sites and devices that match the filters."""
    devices = [each for each in snapshot.devices.values() if each.state != "revoked"]
    matching = devices
    if filters.is_filtered:
        matching = [each for each in devices if filters.matches(each.search_text, each.badge)]
    sites = {each.site for each in matching}
    shown = (each for each in devices if each.site in sites)
    tiles = site_tiles(shown, snapshot)
    drawn = tiles
    if len(tiles) > SITES_SHOWN_MAX:
        drawn = [
            each for each in tiles if each.badge not in {"ok", "closed"} or filters.is_filtered
        ]
    items = attention.list_items(snapshot)
    populated = {each.site for each in devices}
    empty = sorted(each for each in snapshot.sites - populated if filters.matches(each, ""))
    site_count = len(snapshot.sites | populated)
    all_sites = pluralise(site_count, "site")
    count_text = f"{all_sites}, {pluralise(len(devices), 'device')}"
    return FleetPage(
        headline=headline.fleet_headline(snapshot),
        attention=items[:PROBLEMS_SHOWN_MAX],
        more_attention=len(items[PROBLEMS_SHOWN_MAX:]),
        recoveries=recoveries.todays_recoveries(snapshot.failures, snapshot.extras.events, clock),
        count_text=f"{len(sites) + len(empty)} of {all_sites}"
        if filters.is_filtered
        else count_text,
        facets=_facets(devices, filters),
        tiles=drawn[:SITES_SHOWN_MAX],
        more_sites=len(tiles) - len(drawn[:SITES_SHOWN_MAX]),
        empty_sites=empty[:EMPTY_SITES_SHOWN_MAX],
        more_empty_sites=len(empty[EMPTY_SITES_SHOWN_MAX:]),
        rows=filters.page_slice(sorted(matching, key=lambda e: WORST_FIRST.index(e.badge))),
        row_count=len(matching),
        jobs=snapshot.jobs[:PAGE_SIZE],
        more_jobs=len(snapshot.jobs[PAGE_SIZE:]),
        deployment_rows=list_deployment_rows(snapshot),
    )


def list_deployment_rows(snapshot: DashboardSnapshot) -> list[DeploymentRow]:
    running = revisions.count_fleet_revisions(snapshot)
    return [(each, running.get(each.name, ())) for each in snapshot.deployments]


def site_tiles(devices: Iterable[DeviceSummary], snapshot: DashboardSnapshot) -> list[SiteTile]:
    """Return a tile per site, sorted by name so that tiles never move.

    Sites under maintenance are not highlighted.
    """
    alerting = snapshot.alerting_sites
    critical = verdict.critical_sites(snapshot)
    faults = (e for e in snapshot.problems if e.kind is not Kind.REPLICA_PENDING)
    troubled = {site for e in faults if e.code != "pending" for site in snapshot.problem_sites(e)}
    tiles = []
    for site, members in group_by_site(devices):
        tile = _tile(site, members)
        state = "alert" if site in alerting else "problem"
        if site in snapshot.maintenance:
            tile = _under_maintenance(tile)
        elif site in critical and tile.badge not in {"down", "offline"}:
            tile = replace(tile, tint="tint-down", badge="down", state=state)
        elif (site in alerting or site in troubled) and tile.badge not in FAULT_BADGES:
            tile = replace(tile, tint="tint-warning", badge="warning", state=state)
        tiles.append(tile)
    return tiles


def _under_maintenance(tile: SiteTile) -> SiteTile:
    """Return a tile on which every device that is not healthy shows as inactive."""
    badges = tuple[Badge, ...]("ok" if e == "ok" else "inactive" for e in tile.badges)
    online = tile.counts.get("ok", 0)
    counts: dict[Badge, int] = {"inactive": sum(tile.counts.values()) - online, "ok": online}
    counts = {badge: n for badge, n in counts.items() if n}
    return replace(
        tile, tint="tint-muted", badge="inactive", state="maintenance", badges=badges, counts=counts
    )


def _tile(site: str, devices: Sequence[DeviceSummary]) -> SiteTile:
    badges = [each.badge for each in devices]
    counts = count_badges(badges)
    badge = next(iter(counts))
    tint, label = TILE_STYLES.get(badge, ("", ""))
    is_off = badge == "closed" or (badge == "offline" and len(badges) > 1)
    is_whole = is_off and counts[badge] == len(badges)
    state = label if is_whole else f"{counts[badge]} {label}"
    return SiteTile(
        name=site or "no site",
        href="/enrol" if counts.keys() == {"new"} else f"/sites/{site}",
        tint=tint,
        badge=badge,
        state=state if tint else str(len(badges)),
        badges=badges if len(badges) <= BADGES_PER_SITE_MAX else (),
        counts=counts,
    )


def _facets(devices: Iterable[DeviceSummary], filters: PageFilters) -> dict[Badge, str]:
    counts = count_badges(each.badge for each in devices)
    shown = [each for each in DEVICE_FILTER_LABELS if each in counts or each in filters.badges]
    return {badge: f"{DEVICE_FILTER_LABELS[badge]} {counts.get(badge, 0)}" for badge in shown}
