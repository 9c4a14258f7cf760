"""The overview page: fleet health, items that need attention, sites, deployments."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.legible import counted
from hub.dashboard.pages.filters import ROWS, Asked
from hub.dashboard.parts import headline, needs, settled
from hub.dashboard.parts.headline import Verdict
from hub.dashboard.parts.needs import Need
from hub.dashboard.parts.settled import Settled
from hub.dashboard.parts.times import HubClock
from hub.dashboard.seen.badges import FACETS, WORST_FIRST, Sign, tally
from hub.dashboard.seen.deployments import DeploymentLine
from hub.dashboard.seen.devices import DeviceLine, natural
from hub.dashboard.seen.jobs import JobLine
from hub.dashboard.seen.picture import Picture

NOTES_MAX = 24
"""Devices per site that get a badge each; larger sites show counts."""
WIDE_FROM = 11
SITES_MAX = 300
"""Sites shown in full; with more, only those that have a problem are shown."""
NEEDS_MAX = 30
TINTS: dict[Sign, tuple[str, str]] = {
    "down": ("tint-down", "down"),
    "warning": ("tint-warning", "degraded"),
    "offline": ("tint-muted", "offline"),
    "isolated": ("tint-isolated", "isolated"),
    "new": ("tint-new", "new"),
}
"""A site's worst badge → the CSS class and the label of its tile."""


class Tile(Struct, frozen=True, kw_only=True):
    """A site on the overview map, with one badge per device."""

    name: str
    href: str
    tint: str
    badge: Sign
    state: str
    """The label next to its name: a problem count, or the number of devices."""
    badges: Sequence[Sign]
    """One per device; empty if there are too many devices."""
    counts: Mapping[Sign, int]

    @property
    def is_wide(self) -> bool:
        """Return whether the tile spans two columns."""
        return len(self.badges) >= WIDE_FROM or not self.badges


class Facet(Struct, frozen=True, kw_only=True):
    """A device state that the user can filter by."""

    badge: str
    text: str
    is_on: bool


class FleetPage(Struct, frozen=True, kw_only=True):
    """The data of the overview page."""

    headline: Verdict
    attention: Sequence[Need]
    more_attention: int
    recoveries: Sequence[Settled]
    count_text: str
    """The number of sites and devices, or of the matching sites."""
    facets: Sequence[Facet]
    filters: Asked
    tiles: Sequence[Tile]
    more_sites: int
    """Number of sites that are not shown."""
    rows: Sequence[DeviceLine]
    row_count: int
    jobs: Sequence[JobLine]
    more_jobs: int
    deployments: Sequence[DeploymentLine]

    @property
    def is_empty(self) -> bool:
        """Return whether no device has ever joined."""
        return not (self.tiles or self.more_sites or self.filters.is_filtered)


def page(snapshot: Picture, filters: Asked, clock: HubClock) -> FleetPage:
    """Build the overview page with the sites and devices that match the filters."""
    devices = [each for each in snapshot.devices.values() if each.state != "revoked"]
    matching = devices
    if filters.is_filtered:
        matching = [each for each in devices if filters.finds(each.find, each.badge)]
    sites = {each.site for each in matching}
    shown = (each for each in devices if each.site in sites)
    tiles = site_tiles(shown, snapshot.quiet)
    drawn = tiles
    if len(tiles) > SITES_MAX:
        drawn = [each for each in tiles if each.badge != "ok" or filters.is_filtered]
    items = needs.joined(needs.of(snapshot), snapshot)
    site_count = len({each.site for each in devices})
    return FleetPage(
        headline=headline.of(snapshot),
        attention=items[:NEEDS_MAX],
        more_attention=len(items[NEEDS_MAX:]),
        recoveries=settled.of(snapshot.losses, snapshot.backdrop.events, clock),
        count_text=f"{len(sites)} of {counted(site_count, 'site')}"
        if filters.is_filtered
        else f"{counted(site_count, 'site')}, {counted(len(devices), 'device')}",
        facets=_facets(devices, filters),
        filters=filters,
        tiles=drawn[:SITES_MAX],
        more_sites=len(tiles) - len(drawn[:SITES_MAX]),
        rows=filters.cut(sorted(matching, key=lambda e: WORST_FIRST.index(e.badge))),
        row_count=len(matching),
        jobs=snapshot.jobs[:ROWS],
        more_jobs=len(snapshot.jobs[ROWS:]),
        deployments=snapshot.deployments,
    )


def site_tiles(
    devices: Iterable[DeviceLine], maintenance: Collection[str]
) -> list[Tile]:
    """Return a tile per site, sorted by name so that tiles never move.

    Sites under maintenance are not highlighted.
    """
    tiles = (_tile(site, members) for site, members in _sites(devices))
    return [
        _under_maintenance(each) if each.name in maintenance else each for each in tiles
    ]


def _under_maintenance(tile: Tile) -> Tile:
    """Return a tile on which every device that is not healthy shows as inactive."""
    badges = tuple[Sign, ...]("ok" if e == "ok" else "inactive" for e in tile.badges)
    online = tile.counts.get("ok", 0)
    counts: dict[Sign, int] = {"inactive": sum(tile.counts.values()) - online}
    return replace(
        tile,
        tint="tint-muted",
        badge="inactive",
        state="maintenance",
        badges=badges,
        counts={badge: n for badge, n in {**counts, "ok": online}.items() if n},
    )


def _sites(devices: Iterable[DeviceLine]) -> list[tuple[str, list[DeviceLine]]]:
    by_site: dict[str, list[DeviceLine]] = {}
    for device in devices:
        by_site.setdefault(device.site, []).append(device)
    return sorted(by_site.items(), key=lambda device: natural(device[0]))


def _tile(site: str, devices: Sequence[DeviceLine]) -> Tile:
    badges = [each.badge for each in devices]
    counts = tally(badges)
    badge = next(iter(counts))
    tint, label = TINTS.get(badge, ("", ""))
    is_whole = badge == "offline" and counts[badge] == len(badges) > 1
    state = label if is_whole else f"{counts[badge]} {label}"
    return Tile(
        name=site or "no site",
        href="/enrol" if counts.keys() == {"new"} else f"/sites/{site}",
        tint=tint,
        badge=badge,
        state=state if tint else str(len(badges)),
        badges=badges if len(badges) <= NOTES_MAX else (),
        counts=counts,
    )


def _facets(devices: Iterable[DeviceLine], filters: Asked) -> list[Facet]:
    counts = tally(each.badge for each in devices)
    return [
        Facet(
            badge=badge,
            text=f"{label} {counts.get(badge, 0)}",
            is_on=badge in filters.badges,
        )
        for badge, label in FACETS.items()
        if badge in counts or badge in filters.badges
    ]
