"""Assigns devices to rollout waves; hub, devices and edgectl get the same result.

Each device has a hash bucket below 10,000, computed from the device and deployment names, so it
cannot be chosen and anyone can verify it. A wave with a share of 2,500 (25 %) holds the devices
whose bucket is below 2,500, including those of earlier waves. Waves of sites name their sites.
"""

import hashlib
from collections.abc import Callable
from itertools import pairwise

from edge.rollout.shapes import WHOLE, Limit, Rollout, Wave


def lot(deployment: str, node: str) -> int:
    """Return the hash bucket (0 to 9,999) that decides a device's wave in a percentage rollout."""
    digest = hashlib.sha256(f"{deployment}\n{node}".encode()).digest()
    return int.from_bytes(digest[:8], "big") % WHOLE


def wave_of(deployment: str, rollout: Rollout, node: str, site: str = "") -> int:
    """Return the index of the first rollout wave that includes the device.

    A wave includes devices by site, name or percentage. Waves are counted from 0. The last wave
    includes every device.
    """
    if site and rollout.waves_by == "site":
        for index, wave in enumerate(rollout.waves[:-1]):
            if site in wave.sites:
                return index
        return len(rollout.waves) - 1
    bucket = lot(deployment, node)
    waves = enumerate(rollout.waves)
    matching = (index for index, wave in waves if node in wave.nodes or bucket < wave.share)
    return next(matching, len(rollout.waves) - 1)


def finder(deployment: str, rollout: Rollout) -> Callable[..., int]:
    """Return `wave_of` as a function of a device and its site, optimised for many lookups."""
    last = len(rollout.waves) - 1
    named: dict[str, int] = {}
    sites: dict[str, int] = {}
    for index, wave in enumerate(rollout.waves):
        for name in wave.sites:
            sites.setdefault(name, index)
        for node in wave.nodes:
            named.setdefault(node, index)
    shares = [(index, wave.share) for index, wave in enumerate(rollout.waves)]

    def find(node: str, site: str = "") -> int:
        if rollout.waves_by == "site":
            return sites.get(site, last) if site else named.get(node, last)
        bucket = lot(deployment, node)
        matching = (index for index, share in shares if bucket < share)
        return min(named.get(node, last), next(matching, last))

    return find


def is_pair(wave: Wave) -> bool:
    """Return whether a wave has exactly two devices, and is not limited to one site.

    The next wave needs health reports from half of a wave's devices. So either device of such a
    pair is enough, and the other is a spare canary.
    """
    return len(wave.nodes) == 2 and len(wave.sites) != 1  # noqa: PLR2004 - a pair


def spread_key(rollout: Rollout, node: str, site: str) -> str:
    """Return the name, of the site or the device, whose hash sets a device's update delay.

    The delay spreads updates over the window. With waves by site, a site's devices share one delay.
    """
    return site if rollout.waves_by == "site" else node


def allowed(limit: Limit, count: int) -> int:
    """Return how many of ``count`` replicas may be unavailable at once.

    A share is rounded down, but to at least 1 so that the rollout can start.
    """
    if not limit.share:
        return limit.count
    return max(1, count * limit.share // WHOLE)


def problem(rollout: Rollout) -> str:
    """Return why the rollout settings are invalid, or "".

    The window is validated by `edge.rollout.windows.problem`.
    """
    return _wave_problem(rollout.waves) or _limit_problem(rollout) or _time_problem(rollout)


def _wave_problem(waves: tuple[Wave, ...]) -> str:
    if waves[-1].share != WHOLE:
        return "the last wave is not the whole fleet; it must cover 100% of the devices"
    for number, (before, wave) in enumerate(pairwise(waves), start=2):
        if before.share == WHOLE:
            return f"wave {number - 1} is the whole fleet, so wave {number} would be empty"
        if wave.share < before.share:
            return f"wave {number} covers a smaller share of the fleet than wave {number - 1}"
    return _empty_wave(waves)


def _empty_wave(waves: tuple[Wave, ...]) -> str:
    share = 0
    named = set[str]()
    for number, wave in enumerate(waves, start=1):
        if wave.share == share and named.issuperset(wave.nodes):
            return f"wave {number} adds no device"
        share = wave.share
        named.update(wave.nodes)
    return ""


def _limit_problem(rollout: Rollout) -> str:
    limit = rollout.max_unavailable
    if limit.count and limit.share:
        return "max_unavailable cannot be both a count and a percentage"
    if rollout.order == "stop-first" and not (limit.count or limit.share):
        return "max_unavailable is 0, but stop-first makes each replica unavailable"
    return ""


def _time_problem(rollout: Rollout) -> str:
    if rollout.healthy_for >= rollout.progress_deadline:
        return (
            f"healthy_for ({rollout.healthy_for:g} s) must be shorter than "
            f"progress_deadline ({rollout.progress_deadline:g} s)"
        )
    return ""
