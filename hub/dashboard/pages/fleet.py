"""The first page: how the fleet is, what needs a person, every site, what runs."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.legible import counted
from hub.dashboard.pages.asked import ROWS, Asked
from hub.dashboard.parts import needs, settled, verdict
from hub.dashboard.parts.needs import Need
from hub.dashboard.parts.settled import Settled
from hub.dashboard.parts.times import HubClock
from hub.dashboard.parts.verdict import Verdict
from hub.dashboard.seen.deployments import DeploymentLine
from hub.dashboard.seen.devices import DeviceLine, natural
from hub.dashboard.seen.jobs import JobLine
from hub.dashboard.seen.picture import Picture
from hub.dashboard.seen.signs import FACETS, WORST_FIRST, Sign, tally

NOTES_MAX = 24
"""Devices of a site that have a sign each; of larger ones they are counted."""
WIDE_FROM = 11
SITES_MAX = 300
"""Sites that are all drawn; of more, only those where not everything plays."""
NEEDS_MAX = 30
TINTS: dict[Sign, tuple[str, str]] = {
    "down": ("bad", "down"),
    "look": ("odd", "lost"),
    "silent": ("hush", "silent"),
    "alone": ("far", "alone"),
    "new": ("fresh", "new"),
}
"""How a site looks that has such a device, and what is said of it."""


class Tile(Struct, frozen=True, kw_only=True):
    """A site on the map: its devices as notes on a line."""

    name: str
    href: str
    tint: str
    sign: Sign
    word: str
    """What is said beside its name, or the number of its devices."""
    signs: Sequence[Sign]
    """Of each device, none where there are too many."""
    counts: Mapping[Sign, int]

    @property
    def is_wide(self) -> bool:
        """Return whether it takes two places."""
        return len(self.signs) >= WIDE_FROM or not self.signs


class Facet(Struct, frozen=True, kw_only=True):
    """A state to filter by."""

    sign: str
    text: str
    is_on: bool


class FleetPage(Struct, frozen=True, kw_only=True):
    """Everything on the first page."""

    verdict: Verdict
    needs: Sequence[Need]
    more_needs: int
    settled: Sequence[Settled]
    found: str
    """How many sites and devices there are, or are found."""
    facets: Sequence[Facet]
    asked: Asked
    tiles: Sequence[Tile]
    more_sites: int
    """Sites that are not drawn."""
    rows: Sequence[DeviceLine]
    rows_found: int
    jobs: Sequence[JobLine]
    more_jobs: int
    deployments: Sequence[DeploymentLine]

    @property
    def is_empty(self) -> bool:
        """Return whether nobody ever joined."""
        return not (self.tiles or self.more_sites or self.asked.is_filtered)


def page(picture: Picture, asked: Asked, clock: HubClock) -> FleetPage:
    """Return the first page, with the sites and devices that are asked for."""
    devices = [each for each in picture.devices.values() if each.word != "revoked"]
    found = devices
    if asked.is_filtered:
        found = [each for each in devices if asked.finds(each.find, each.sign)]
    sites = {each.site for each in found}
    shown = (each for each in devices if each.site in sites)
    tiles = site_tiles(shown, picture.quiet)
    drawn = tiles
    if len(tiles) > SITES_MAX:
        drawn = [each for each in tiles if each.sign != "ok" or asked.is_filtered]
    needed = needs.joined(needs.of(picture), picture)
    every = len({each.site for each in devices})
    return FleetPage(
        verdict=verdict.of(picture),
        needs=needed[:NEEDS_MAX],
        more_needs=len(needed[NEEDS_MAX:]),
        settled=settled.of(picture.losses, picture.backdrop.events, clock),
        found=f"{len(sites)} of {counted(every, 'site')}"
        if asked.is_filtered
        else f"{counted(every, 'site')}, {counted(len(devices), 'device')}",
        facets=_facets(devices, asked),
        asked=asked,
        tiles=drawn[:SITES_MAX],
        more_sites=len(tiles) - len(drawn[:SITES_MAX]),
        rows=asked.cut(sorted(found, key=lambda e: WORST_FIRST.index(e.sign))),
        rows_found=len(found),
        jobs=picture.jobs[:ROWS],
        more_jobs=len(picture.jobs[ROWS:]),
        deployments=picture.deployments,
    )


def site_tiles(devices: Iterable[DeviceLine], quiet: Collection[str]) -> list[Tile]:
    """Return the sites by name: they keep their places, whatever happens there.

    Where somebody works, nothing there is a surprise.
    """
    tiles = (_tile(site, found) for site, found in _sites(devices))
    return [_calm(each) if each.name in quiet else each for each in tiles]


def _calm(tile: Tile) -> Tile:
    """Return a site at which somebody works: what plays, and what is set aside."""
    signs = tuple[Sign, ...]("ok" if e == "ok" else "rest" for e in tile.signs)
    playing = tile.counts.get("ok", 0)
    counts: dict[Sign, int] = {"rest": sum(tile.counts.values()) - playing}
    return replace(
        tile,
        tint="hush",
        sign="rest",
        word="maintenance",
        signs=signs,
        counts={sign: n for sign, n in {**counts, "ok": playing}.items() if n},
    )


def _sites(devices: Iterable[DeviceLine]) -> list[tuple[str, list[DeviceLine]]]:
    found: dict[str, list[DeviceLine]] = {}
    for each in devices:
        found.setdefault(each.site, []).append(each)
    return sorted(found.items(), key=lambda each: natural(each[0]))


def _tile(site: str, devices: Sequence[DeviceLine]) -> Tile:
    signs = [each.sign for each in devices]
    counts = tally(signs)
    sign = next(iter(counts))
    tint, said = TINTS.get(sign, ("", ""))
    is_whole = sign == "silent" and counts[sign] == len(signs) > 1
    word = said if is_whole else f"{counts[sign]} {said}"
    return Tile(
        name=site or "no site",
        href="/enrol" if counts.keys() == {"new"} else f"/sites/{site}",
        tint=tint,
        sign=sign,
        word=word if tint else str(len(signs)),
        signs=signs if len(signs) <= NOTES_MAX else (),
        counts=counts,
    )


def _facets(devices: Iterable[DeviceLine], asked: Asked) -> list[Facet]:
    counts = tally(each.sign for each in devices)
    return [
        Facet(
            sign=sign, text=f"{said} {counts.get(sign, 0)}", is_on=sign in asked.signs
        )
        for sign, said in FACETS.items()
        if sign in counts or sign in asked.signs
    ]
