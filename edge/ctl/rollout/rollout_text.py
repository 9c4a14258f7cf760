"""Formats rollout progress: a summary line, one line per wave, then the replicas.

Countdowns appear only in the live view, so that the log output stays short. Replicas
that are verified or still waiting for their wave are only counted in the wave's line. A
deploy without a strategy has no bake time, and lists all replicas.
"""

import re
from collections.abc import Iterable, Mapping
from types import MappingProxyType

import msgspec

from edge.api.deployments import Revision
from edge.ctl.hub.answers import Stage, Unit
from edge.ctl.output import tables, units
from edge.ctl.rollout import control
from edge.ctl.rollout.outcome import failures, is_paused_by_hand
from edge.names import Slot, replica_of
from edge.rollout import strategies

LOGS_MAX = 3  # other failed devices are only named
LINES_MAX = 20
PHASES: Mapping[str, str] = MappingProxyType(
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
BACK = frozenset({"going-back", "failed", "aborted"})
PAGE = "docs/images.md"
"""The manual page with tested settings for popular images."""

_REFUSED = r"(?:operation not permitted|permission denied)"
_BECOMES_A_USER = (
    r"chown|chgrp|chmod|find:|gosu|su-exec|setpriv|s6-\w*setuidgid|usermod|groupmod|"
    r"initgroups|set(?:e|res)?[ug]id|setgroups|set groups|switching to"
)
HABITS = (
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
        re.compile(
            r"\b(?:only|must) (?:be )?run as (?:pid|process) 1\b", re.IGNORECASE
        ),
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


class Tally(msgspec.Struct, frozen=True, kw_only=True):
    """The number of replicas of one wave in each state; each is counted once."""

    total: int
    proved: int
    changing: int
    failed: int
    offline: int


def tally(stage: Stage, wave: int) -> Tally:
    """Count the replicas of a wave by state; waves are numbered from 1."""
    states = [_replica_state(stage, each) for each in stage.units if each.wave == wave]
    return Tally(
        total=len(states),
        proved=states.count("proved"),
        changing=states.count("changing"),
        failed=states.count("failed"),
        offline=states.count("offline"),
    )


def title(stage: Stage) -> str:
    """Return a one-line summary of the rollout."""
    over = f", replacing {stage.fallback}" if stage.fallback else ""
    kind = f" ({stage.strategy}{over})" if stage.strategy else ""
    line = f"{stage.name}: revision {stage.version}{kind} {_phase(stage)}"
    if stage.phase not in {"rolling", "paused"} or not stage.strategy:
        return line
    return f"{line}, wave {stage.wave} of {stage.waves}"


def reason(stage: Stage) -> str:
    """Return the hub's reason for the current phase, or ""."""
    return "" if is_paused_by_hand(stage) else stage.reason


def clock(stage: Stage, now: float) -> str:
    """Return the disruption budget in use and the time left; "" once finished."""
    left = (stage.deadline or 0.0) - now
    if stage.phase == "waiting":
        return f"it opens in {units.span(left)}" if left > 0 else ""
    if stage.phase not in {"rolling", "paused", "going-back"}:
        return ""
    parts = [f"{stage.unavailable} unavailable, {stage.allowed} allowed"]
    if not stage.strategy or strategies.of(stage.strategy).has_two_sets:
        parts = []  # there is no disruption budget, or the old replicas still serve
    if stage.phase == "rolling" and left > 0:
        parts.append(f"{units.span(left)} left to become healthy")
    return ", ".join(parts)


def stranded(stage: Stage) -> tuple[str, ...]:
    """Return a hint line if some devices are blocked for lack of health proofs."""
    if not stage.stranded:
        return ()
    action = "abort" if stage.phase in BACK else "promote"
    names = control.stranded(stage)
    return (
        f"no health proofs remain for {names}: `edgectl rollout {action} {stage.name}`",
    )


def absent(stage: Stage) -> tuple[str, ...]:
    """Return a hint line if all devices that could verify the revision are offline."""
    if stage.phase != "rolling" or stage.wave >= stage.waves or stage.stranded:
        return ()
    pending = [
        e for e in stage.units if e.wave <= stage.wave and not (e.proved or e.bad)
    ]
    if not pending or any(each.online for each in pending):
        return ()
    step = f"`edgectl rollout promote {stage.name}` continues without them"
    return (f"all devices that could verify it are offline: {step}",)


def waves(stage: Stage) -> tuple[str, ...]:
    """Return a line for each wave."""
    return tuple(
        _wave(stage, number, tally(stage, number))
        for number in range(1, stage.waves + 1)
    )


def devices(stage: Stage) -> tuple[str, ...]:
    """Return a line for each replica that needs mentioning, failures first."""
    ranks = {"failed": 0, "changing": 1, "back": 2, "offline": 3}
    if not stage.strategy:
        ranks["proved"] = 4
    ranked = [(ranks.get(_replica_state(stage, each), 9), each) for each in stage.units]
    shown = sorted(
        (
            (rank, each.wave, each.slot, _format_replica(stage, each))
            for rank, each in ranked
        )
    )
    return tuple(line for rank, _, _, line in shown if rank in ranks.values())


def news(stage: Stage) -> tuple[str, ...]:
    """Return the lines for log output; the caller prints those that are new."""
    head = ": ".join(part for part in (title(stage), reason(stage)) if part)
    return (head, *stranded(stage), *absent(stage), *waves(stage), *devices(stage))


def picture(stage: Stage, now: float) -> tuple[str, ...]:
    """Return all lines of the live view, which is redrawn continuously."""
    notes = [part for part in (reason(stage), clock(stage, now)) if part]
    notes += (*stranded(stage), *absent(stage))
    return (title(stage), *_indented((*notes, *waves(stage), *devices(stage))))


def trouble(stage: Stage) -> tuple[str, ...]:
    """Return each failed replica's reason and last log lines."""
    failed = failures(stage)
    lines: list[str] = []
    for replica in failed[:LOGS_MAX]:
        lines.append(f"{_label(replica)} failed: {replica.reason or 'no reason given'}")
        lines += _indented(replica.last_lines[-LINES_MAX:])
        lines += (f"→ {hint}" for hint in advice(replica.last_lines))
    more = len(failed) - LOGS_MAX
    if more > 0:
        others = ", ".join(sorted({replica.node for replica in failed[LOGS_MAX:]}))
        lines.append(f"and {more} more failed, on {others}")
    return tuple(lines)


def history(rows: Iterable[Revision]) -> str:
    """Return the revisions of a deployment as a table, newest first."""
    titles = ("REVISION", "SIGNED", "WORKLOADS", "")
    shown = sorted(rows, key=lambda row: -row.version)
    return tables.table(titles, (_revision(row) for row in shown))


def _revision(row: Revision) -> tuple[str, ...]:
    note = "newest" if row.is_newest else ""
    if row.deleted:
        note = "deleted" + (", newest" if row.is_newest else "")
    workloads = str(row.workloads) if not row.deleted else ""
    return str(row.version), tables.moment(row.issued_at), workloads, note


def _phase(stage: Stage) -> str:
    if stage.phase == "paused":
        return "paused by an operator" if is_paused_by_hand(stage) else "paused"
    if stage.phase == "going-back":
        return f"rolling back to revision {stage.fallback}"
    if stage.phase == "failed" and not stage.fallback:
        return "failed"
    return PHASES.get(stage.phase, stage.phase)


def _wave(stage: Stage, number: int, counts: Tally) -> str:
    line = f"wave {number} of {stage.waves}: {counts.proved} of {counts.total} verified"
    if not stage.strategy:
        line = f"{counts.proved} of {counts.total} healthy"
    more = (
        (counts.failed, "failed"),
        (counts.changing, "updating"),
        (counts.offline, "offline"),
    )
    extras = [f"{count} {what}" for count, what in more if count]
    if not counts.total:
        return f"wave {number} of {stage.waves}: empty"
    return ", ".join((line, *extras))


def _replica_state(stage: Stage, unit: Unit) -> str:
    """Return a replica's progress state, checking the most important first."""
    if unit.bad:
        return "failed"
    is_new = unit.version == stage.version
    is_proved = is_new and (unit.proved if stage.strategy else unit.healthy)
    if not unit.online and not is_proved:
        return "offline"
    if stage.phase in BACK and stage.fallback and unit.version != unit.wanted:
        return "back"
    if is_proved:
        return "proved"
    return "changing" if is_new or unit.wanted == stage.version else "waits"


def _format_replica(stage: Stage, unit: Unit) -> str:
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


def _label(unit: Unit) -> str:
    place = f" on {unit.node}" if unit.node else ""
    return f"{replica_of(Slot(unit.slot))}{place}"


def _indented(lines: Iterable[str]) -> tuple[str, ...]:
    return tuple(f"  {line}" for line in lines)


def advice(lines: Iterable[str]) -> tuple[str, ...]:
    """Return hints for well-known errors in a failed container's last log lines.

    Most images expect to start as root with fourteen capabilities. Here they start with
    none, which causes the same few errors.
    """
    log = tuple(lines)
    return tuple(
        f"{hint} ({PAGE})"
        for pattern, hint in HABITS
        if any(pattern.search(line) for line in log)
    )
