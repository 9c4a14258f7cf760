"""The waves of a rollout for the deployment page, with one badge per replica or site."""

from collections.abc import Mapping, Sequence
from typing import Literal

from msgspec import Struct

from edge.api.deployments import RolloutRow, UnitRow
from edge.rollout.shapes import Rollout
from edge.status.rollout_status import MAX_SITES_IN_DETAIL, ROLLBACK_PHASES
from edge.util.text_utils import join_truncated, pluralise
from hub.dashboard.model.badges import Badge, count_badges
from hub.dashboard.model.devices import is_or_are

BADGES_PER_WAVE_MAX = 150
"""The largest rollout wave that shows one status badge per replica. Larger waves show counts."""
BADGE_ORDER: tuple[Badge, ...] = ("ok", "down", "busy", "offline", "closed", "wait")


class RolloutWaveProgress(Struct, frozen=True, kw_only=True):
    """The progress of one wave: the devices that get a revision together."""

    number: int
    targets: str
    position: Literal["past", "here", "later"]
    headline: str
    text: str
    badges: Sequence[Badge]
    counts: Mapping[Badge, int]


def rollout_waves(row: RolloutRow, limits: Rollout) -> tuple[RolloutWaveProgress, ...]:
    """Return the waves of a rollout."""
    return tuple(_wave(row, limits, number) for number in range(1, row.waves + 1))


def replica_progress_badge(row: RolloutRow, unit: UnitRow) -> Badge:
    """Return the badge for a replica's progress in the rollout."""
    if unit.bad:
        return "down"
    if _is_rolling_back(row, unit):
        return "busy"
    if unit.proved:  # it stays verified when its device goes offline
        return "ok"
    if not unit.online:
        return "closed" if unit.closed_until else "offline"
    return "busy" if row.version in {unit.wanted, unit.version} else "wait"


def _is_rolling_back(row: RolloutRow, unit: UnitRow) -> bool:
    """Return whether an online replica was told to leave the failed revision, and still runs it."""
    is_leaving = unit.version == row.version and unit.wanted != row.version
    return row.phase in ROLLBACK_PHASES and unit.online and is_leaving


def _site_badges(row: RolloutRow, units: Sequence[UnitRow]) -> list[Badge]:
    """Return a badge for each site, which is verified only if all its replicas are."""
    sites: dict[str, set[Badge]] = {}
    for unit in units:
        sites.setdefault(unit.site, set()).add(replica_progress_badge(row, unit))
    return [min(each - {"ok"} or each, key=BADGE_ORDER.index) for each in sites.values()]


def _wave(row: RolloutRow, limits: Rollout, number: int) -> RolloutWaveProgress:
    units = [each for each in row.units if each.wave == number]
    by_site = limits.waves_by == "site" and len({e.site for e in row.units}) > MAX_SITES_IN_DETAIL
    badges = (
        _site_badges(row, units)
        if by_site
        else [replica_progress_badge(row, each) for each in units]
    )
    counts = count_badges(badges)
    wave = limits.waves[number - 1]
    share = f"{wave.share / 100:g}%" if wave.share else ""
    is_past = number < row.wave or row.phase == "done"
    position: Literal["past", "here", "later"] = "here" if number == row.wave else "later"
    verified = counts.get("ok", 0)
    total = len(badges)
    size = pluralise(total, "site") if by_site else total
    is_waiting = position == "later" and not is_past
    return RolloutWaveProgress(
        number=number,
        targets=", ".join(filter(None, (join_truncated(wave.sites or wave.nodes), share))),
        position="past" if is_past else position,
        headline=f"{size} waiting" if is_waiting else f"{verified} of {size} verified",
        text=_text(row, number, counts, is_past=is_past),
        badges=sorted(badges, key=BADGE_ORDER.index) if total <= BADGES_PER_WAVE_MAX else (),
        counts=counts,
    )


def _text(row: RolloutRow, number: int, counts: Mapping[Badge, int], *, is_past: bool) -> str:
    busy = counts.get("busy", 0)
    unreachable = counts.get("offline", 0) + counts.get("closed", 0)
    cause = " or ".join(each for each in ("offline", "closed") if each in counts)
    offline = f"{unreachable} {cause}" if unreachable else ""
    if is_past and counts.get("down"):
        return f"{counts['down']} failed."
    if is_past:
        return f"{offline}: {_later(unreachable)}." if unreachable else "All updated."
    if number > row.wave:
        if unreachable:
            are = is_or_are(unreachable)
            return f"{unreachable} of them {are} {cause}: {_later(unreachable)}."
        return f"Devices update only after wave {number - 1} is verified."
    is_rollback = row.phase in ROLLBACK_PHASES
    changing = f"{busy} {'rolling back' if is_rollback else 'updating'}" if busy else ""
    progress = ", ".join(filter(None, (changing, offline)))
    if busy and row.wave < row.waves and not is_rollback:
        return f"{progress}. The next wave starts when this one is verified."
    return f"{progress}." if progress else ""


def _later(count: int) -> str:
    return f"{'updates' if count == 1 else 'update'} when back online"


def progress_summary(row: RolloutRow) -> str:
    """Summarise a rollout's progress in one sentence."""
    proved = sum(each.proved for each in row.units)
    bad = sum(each.bad for each in row.units)
    failed = f"{bad} failed" if bad else "none failed"
    return f"{proved} of {pluralise(len(row.units), 'replica')} verified, {failed}."
