"""Formats rollout progress: a summary line, one line per wave, then the replicas.

Countdowns appear only in the live view, so that the log output stays short. Replicas
that are verified or still waiting for their wave are only counted in the wave's line. A
deploy without a strategy has no bake time, and lists all replicas.
"""

import re
from collections.abc import Iterable, Mapping
from types import MappingProxyType

import msgspec

from edge import units
from edge.api.deployments import Revision
from edge.ctl.hub.rollout_views import RolloutView, UnitView
from edge.ctl.output import tables
from edge.ctl.rollout import control
from edge.ctl.rollout.outcome import failed_replicas, is_paused_by_operator
from edge.names import Slot, replica_of
from edge.rollout import strategies

MAX_LOGS_SHOWN = 3  # other failed devices are only named
MAX_LOG_LINES = 20
PHASE_LABELS: Mapping[str, str] = MappingProxyType(
    {
        "idle": "has no rollout in progress",
        "waiting": "waiting for its window",
        "rolling": "rolling out",
        "promotable": "ready for `edgectl rollout promote`",
        "going-back": "rolling back",
        "failed": "failed, rolled back",
        "aborted": "aborted, rolled back",
    }
)
ROLLBACK_PHASES = frozenset({"going-back", "failed", "aborted"})
IMAGES_DOC = "docs/images.md"
"""The manual page with tested settings for popular images."""

_REFUSED = r"(?:operation not permitted|permission denied)"
_BECOMES_A_USER = (
    r"chown|chgrp|chmod|find:|gosu|su-exec|setpriv|s6-\w*setuidgid|usermod|groupmod|"
    r"initgroups|set(?:e|res)?[ug]id|setgroups|set groups|switching to"
)
LOG_HINTS = (
    (
        re.compile(rf"(?:{_BECOMES_A_USER}).*{_REFUSED}", re.IGNORECASE),
        "its entrypoint tries to switch user: set that user in `user`",
    ),
    (
        re.compile(rf"(?:mkdir|touch|creat).*{_REFUSED}", re.IGNORECASE),
        "its user cannot write there: add that folder to `tmpfs` or `volumes`",
    ),
    (
        re.compile(rf"/dev/(?!shm|std|fd|pts|null).*{_REFUSED}", re.IGNORECASE),
        "it switched to a user that cannot open the device: set that user in `user`",
    ),
    (
        re.compile(r"\b(?:only|must) (?:be )?run as (?:pid|process) 1\b", re.IGNORECASE),
        "the image has its own init: write `init = false`",
    ),
    (
        re.compile(r"shared memory|/dev/shm", re.IGNORECASE),
        "it ran out of shared memory: raise `shm_size`",
    ),
    (
        re.compile(r"read-only file ?system", re.IGNORECASE),
        "it writes to a read-only path: add that folder to `tmpfs` or `volumes`",
    ),
)


class WaveCounts(msgspec.Struct, frozen=True, kw_only=True):
    """The number of replicas of one wave in each state; each is counted once."""

    total: int
    proved: int
    changing: int
    failed: int
    offline: int


def count_wave(stage: RolloutView, wave: int) -> WaveCounts:
    """Count the replicas of a wave by state; waves are numbered from 1."""
    states = [_replica_state(stage, each) for each in stage.units if each.wave == wave]
    return WaveCounts(
        total=len(states),
        proved=states.count("proved"),
        changing=states.count("changing"),
        failed=states.count("failed"),
        offline=states.count("offline"),
    )


def format_summary(stage: RolloutView) -> str:
    """Return a one-line summary of the rollout."""
    over = f", replacing {stage.fallback}" if stage.fallback else ""
    kind = f" ({stage.strategy}{over})" if stage.strategy else ""
    line = f"{stage.name}: revision {stage.version}{kind} {_phase(stage)}"
    if stage.phase not in {"rolling", "paused"} or not stage.strategy:
        return line
    return f"{line}, wave {stage.wave} of {stage.waves}"


def phase_reason(stage: RolloutView) -> str:
    """Return the hub's reason for the current phase, or ""."""
    return "" if is_paused_by_operator(stage) else stage.reason


def format_countdown(stage: RolloutView, now: float) -> str:
    """Return the disruption budget in use and the time left; "" once finished."""
    left = (stage.deadline or 0.0) - now
    if stage.phase == "waiting":
        return f"it opens in {units.format_duration(left)}" if left > 0 else ""
    if stage.phase not in {"rolling", "paused", "going-back"}:
        return ""
    parts = [f"{stage.unavailable} unavailable, {stage.allowed} allowed"]
    if not stage.strategy or strategies.get_strategy(stage.strategy).has_two_sets:
        parts = []  # there is no disruption budget, or the old replicas still serve
    if stage.phase == "rolling" and left > 0:
        parts.append(f"{units.format_duration(left)} left to become healthy")
    return ", ".join(parts)


def stranded_hint(stage: RolloutView) -> tuple[str, ...]:
    """Return a hint line if some devices are blocked for lack of health proofs."""
    if not stage.stranded:
        return ()
    action = "abort" if stage.phase in ROLLBACK_PHASES else "promote"
    names = control.format_stranded(stage)
    return (f"no health proofs remain for {names}: `edgectl rollout {action} {stage.name}`",)


def offline_hint(stage: RolloutView) -> tuple[str, ...]:
    """Return a hint line if all devices that could verify the revision are offline."""
    if stage.phase != "rolling" or stage.wave >= stage.waves or stage.stranded:
        return ()
    pending = [e for e in stage.units if e.wave <= stage.wave and not (e.proved or e.bad)]
    if not pending or any(each.online for each in pending):
        return ()
    step = f"`edgectl rollout promote {stage.name}` continues without them"
    return (f"all devices that could verify it are offline: {step}",)


def format_waves(stage: RolloutView) -> tuple[str, ...]:
    """Return a line for each wave."""
    return tuple(
        _wave(stage, number, count_wave(stage, number)) for number in range(1, stage.waves + 1)
    )


def format_replicas(stage: RolloutView) -> tuple[str, ...]:
    """Return a line for each replica that needs mentioning, failures first."""
    ranks = {"failed": 0, "changing": 1, "back": 2, "offline": 3}
    if not stage.strategy:
        ranks["proved"] = 4
    ranked = [(ranks.get(_replica_state(stage, each), 9), each) for each in stage.units]
    shown = sorted(
        ((rank, each.wave, each.slot, _format_replica(stage, each)) for rank, each in ranked)
    )
    return tuple(line for rank, _, _, line in shown if rank in ranks.values())


def log_lines(stage: RolloutView) -> tuple[str, ...]:
    """Return the lines for log output; the caller prints those that are new."""
    head = ": ".join(part for part in (format_summary(stage), phase_reason(stage)) if part)
    return (
        head,
        *stranded_hint(stage),
        *offline_hint(stage),
        *format_waves(stage),
        *format_replicas(stage),
    )


def screen_lines(stage: RolloutView, now: float) -> tuple[str, ...]:
    """Return all lines of the live view, which is redrawn continuously."""
    notes = [part for part in (phase_reason(stage), format_countdown(stage, now)) if part]
    notes += (*stranded_hint(stage), *offline_hint(stage))
    return (
        format_summary(stage),
        *_indented((*notes, *format_waves(stage), *format_replicas(stage))),
    )


def format_failures(stage: RolloutView) -> tuple[str, ...]:
    """Return each failed replica's reason and last log lines."""
    failed = failed_replicas(stage)
    lines: list[str] = []
    for replica in failed[:MAX_LOGS_SHOWN]:
        lines.append(f"{_label(replica)} failed: {replica.reason or 'no reason given'}")
        lines += _indented(replica.last_lines[-MAX_LOG_LINES:])
        lines += (f"→ {hint}" for hint in hints_from_log(replica.last_lines))
    more = len(failed) - MAX_LOGS_SHOWN
    if more > 0:
        others = ", ".join(sorted({replica.node for replica in failed[MAX_LOGS_SHOWN:]}))
        lines.append(f"and {more} more failed, on {others}")
    return tuple(lines)


def format_history(rows: Iterable[Revision]) -> str:
    """Return the revisions of a deployment as a table, newest first."""
    titles = ("REVISION", "SIGNED", "WORKLOADS", "")
    shown = sorted(rows, key=lambda row: -row.version)
    return tables.format_table(titles, (_revision(row) for row in shown))


def _revision(row: Revision) -> tuple[str, ...]:
    note = "newest" if row.is_newest else ""
    if row.deleted:
        note = "deleted" + (", newest" if row.is_newest else "")
    workloads = str(row.workloads) if not row.deleted else ""
    return str(row.version), tables.format_time(row.issued_at), workloads, note


def _phase(stage: RolloutView) -> str:
    if stage.phase == "paused":
        return "paused by an operator" if is_paused_by_operator(stage) else "paused"
    if stage.phase == "going-back":
        return f"rolling back to revision {stage.fallback}"
    if stage.phase == "failed" and not stage.fallback:
        return "failed"
    return PHASE_LABELS.get(stage.phase, stage.phase)


def _wave(stage: RolloutView, number: int, counts: WaveCounts) -> str:
    line = f"wave {number} of {stage.waves}: {counts.proved} of {counts.total} verified"
    if not stage.strategy:
        line = f"{counts.proved} of {counts.total} healthy"
    more = ((counts.failed, "failed"), (counts.changing, "updating"), (counts.offline, "offline"))
    extras = [f"{count} {what}" for count, what in more if count]
    if not counts.total:
        return f"wave {number} of {stage.waves}: empty"
    return ", ".join((line, *extras))


def _replica_state(stage: RolloutView, unit: UnitView) -> str:
    """Return a replica's progress state, checking the most important first."""
    if unit.bad:
        return "failed"
    is_new = unit.version == stage.version
    is_proved = is_new and (unit.proved if stage.strategy else unit.healthy)
    if not unit.online and not is_proved:
        return "offline"
    if stage.phase in ROLLBACK_PHASES and stage.fallback and unit.version != unit.wanted:
        return "back"
    if is_proved:
        return "proved"
    return "changing" if is_new or unit.wanted == stage.version else "waits"


def _format_replica(stage: RolloutView, unit: UnitView) -> str:
    why = f" ({unit.reason})" if unit.reason else ""
    at = f"revision {unit.version}" if unit.version else "no revision"
    match _replica_state(stage, unit):
        case "failed":
            return f"{_label(unit)}: failed{why}, at {at}"
        case "offline":
            gets = f"; updates to {unit.wanted} on reconnecting"
            is_behind = unit.wanted not in {0, unit.version}
            return f"{_label(unit)}: offline at {at}{gets if is_behind else ''}"
        case "back":
            return f"{_label(unit)}: rolling back to revision {unit.wanted}{why}"
        case _ if unit.version != stage.version:
            state = f"updating from {at}" if unit.version else "pending"
            return f"{_label(unit)}: {state}{why}"
        case _ if unit.healthy:
            trial = ", in bake time" if stage.strategy else ""
            return f"{_label(unit)}: healthy{trial}"
        case _:
            return f"{_label(unit)}: {unit.state or 'starting'}{why}"


def _label(unit: UnitView) -> str:
    place = f" on {unit.node}" if unit.node else ""
    return f"{replica_of(Slot(unit.slot))}{place}"


def _indented(lines: Iterable[str]) -> tuple[str, ...]:
    return tuple(f"  {line}" for line in lines)


def hints_from_log(lines: Iterable[str]) -> tuple[str, ...]:
    """Return hints for well-known errors in a failed container's last log lines.

    Most images expect to start as root with fourteen capabilities. Here they start with
    none, which causes the same few errors.
    """
    log = tuple(lines)
    return tuple(
        f"{hint} ({IMAGES_DOC})"
        for pattern, hint in LOG_HINTS
        if any(pattern.search(line) for line in log)
    )
