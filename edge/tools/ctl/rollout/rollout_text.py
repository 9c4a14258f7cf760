"""Formats rollout progress: a summary line, one line per wave, then the replicas.

Countdowns appear only in the live view, so that the log output stays short. Replicas that passed
their health checks or still wait for their wave are only counted in the wave's line. A deploy
without a rollout strategy lists all replicas. With many sites, sites are counted instead, and
replicas in the same state share a line.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec.structs import replace

from edge.api.deployments import Revision
from edge.model.conditions import BUSY_HOLD, COPIES_HOLD, UNVERIFIED_HARDWARE
from edge.names import replica_of, site_and_number, workload_of
from edge.rollout import strategies
from edge.status.rollout_status import (
    MAX_SITES_IN_DETAIL,
    ROLLBACK_PHASES,
    describe_delays,
    describe_switches,
    is_paused_by_operator,
    replicas_awaiting_readings,
)
from edge.tools.ctl.hub.rollout_views import RolloutReplicaView, RolloutView
from edge.tools.ctl.output import tables
from edge.tools.ctl.rollout.outcome import failed_replicas, ignored_rule_warnings, updating_replicas
from edge.util import units
from edge.util.text_utils import join_truncated, names_by_reason, pluralise

MAX_LOGS_SHOWN = 3  # other failed devices are only named
MAX_LOG_LINES = 20
MAX_STATES_SHOWN = 10
STATUS_REPLICAS_SHOWN = 2
STARTED_STATES = frozenset({"starting", "running", "backing-off", "failed"})
WORST_STATE_FIRST = (
    "failed",
    "updating",
    "back",
    "offline",
    "closed",
    "unscheduled",
    "delayed",
    "waits",
    "not verified",
    "proved",
)
PHASE_LABELS: Mapping[str, str] = {
    "idle": "has no rollout in progress",
    "rolling": "rolling out",
    "promotable": "ready for `edgectl rollout promote`",
    "going-back": "rolling back",
    "failed": "failed, rolled back",
    "aborted": "aborted, rolled back",
}
IMAGES_DOC_PATH = "docs/guides/common-images.md"
"""The manual page with tested settings for popular images."""

_REFUSED = r"(?:operation not permitted|permission denied)"
_SWITCHES_USER = (
    r"chown|chgrp|chmod|find:|gosu|su-exec|setpriv|s6-\w*setuidgid|usermod|groupmod|"
    r"initgroups|set(?:e|res)?[ug]id|setgroups|set groups|switching to"
)
HINTS_BY_LOG_PATTERN = (
    (
        re.compile(rf"(?:{_SWITCHES_USER}).*{_REFUSED}", re.IGNORECASE),
        "the image's entrypoint tries to switch user: set that user in `user`",
    ),
    (
        re.compile(rf"(?:mkdir|touch|creat).*{_REFUSED}", re.IGNORECASE),
        "the container's user cannot write to a folder: add that folder to `tmpfs` or `volumes`",
    ),
    (
        re.compile(rf"/dev/(?!shm|std|fd|pts|null).*{_REFUSED}", re.IGNORECASE),
        "the container switched to a user that cannot open the device: set that user in `user`",
    ),
    (
        re.compile(r"\b(?:only|must) (?:be )?run as (?:pid|process) 1\b", re.IGNORECASE),
        "the image has its own init: write `init = false`",
    ),
    (
        re.compile(rf"(?<!-)\bexec\b.*operation not permitted|\bping: .*{_REFUSED}", re.IGNORECASE),
        (
            "the program needs a capability, such as NET_BIND_SERVICE, or NET_RAW for ping:"
            " add it to `security.capabilities` (Compose: `cap_add`)"
        ),
    ),
    (
        re.compile(r"forwarding signal.*operation not permitted", re.IGNORECASE),
        "the image's init cannot signal its program: add KILL to `security.capabilities`",
    ),
    (
        re.compile(
            r"(?:can't|cannot|unable to|failed to) (?:start|create) (?:new |native |OS )*thread"
            r"|(?:fork|pthread_create).*resource temporarily unavailable",
            re.IGNORECASE,
        ),
        "the container may be at its process limit: raise `resources.pids` (Compose: `pids_limit`)",
    ),
    (
        re.compile(r"shared memory|/dev/shm", re.IGNORECASE),
        "the container ran out of shared memory: raise `shm_size`",
    ),
    (
        re.compile(r"read-only file ?system", re.IGNORECASE),
        "the container writes to a read-only path: add that folder to `tmpfs` or `volumes`",
    ),
)


def format_summary(rollout: RolloutView) -> str:
    """Return a one-line summary of the rollout."""
    over = f", replacing {rollout.fallback}" if rollout.fallback else ""
    kind = f" ({rollout.strategy}{over})" if rollout.strategy else ""
    line = f"{rollout.name}: revision {rollout.version}{kind} {_phase(rollout)}"
    if rollout.phase not in {"rolling", "paused"} or not rollout.strategy:
        return line
    return f"{line}, wave {rollout.wave} of {rollout.waves}"


def phase_reason(rollout: RolloutView) -> str:
    """Return the hub's explanation of the rollout's current phase, or ""."""
    return "" if is_paused_by_operator(rollout) else rollout.reason


def format_countdown(rollout: RolloutView, now: float) -> str:
    """Format how many replicas are unavailable and the time left; "" once the rollout ends."""
    left = (rollout.deadline or 0.0) - now
    if rollout.phase == "waiting":
        return f"the next window opens in {units.format_duration(left)}" if left > 0 else ""
    if rollout.phase not in {"rolling", "paused", "going-back"}:
        return ""
    parts = [f"{rollout.unavailable} unavailable, {rollout.allowed} allowed"]
    if not rollout.strategy or strategies.get_strategy(rollout.strategy).has_two_sets:
        parts = []  # there are no disruption limits, or the old replicas still serve
    if rollout.phase == "rolling" and left > 0:
        parts.append(f"{units.format_duration(left)} left to become healthy")
    return ", ".join(parts)


def blocked_devices_hint(rollout: RolloutView) -> tuple[str, ...]:
    """Return a hint if devices cannot update because no other device can confirm health."""
    if not rollout.stranded:
        return ()
    action = "abort" if rollout.phase in ROLLBACK_PHASES else "promote"
    names = join_truncated(rollout.stranded)
    command = f"edgectl rollout {action} {rollout.name}"
    return (f"no healthy device is left to unblock {names}: run `{command}`",)


def offline_devices_hint(rollout: RolloutView) -> tuple[str, ...]:
    """Return a hint if all devices that could health-check the new revision are offline."""
    if rollout.phase != "rolling" or rollout.wave >= rollout.waves or rollout.stranded:
        return ()
    pending = [e for e in rollout.units if e.wave <= rollout.wave and not (e.proved or e.bad)]
    if not pending or any(each.online and not each.missing_need for each in pending):
        return ()
    if any(each.reconnecting for each in rollout.units if each.wave <= rollout.wave):
        return ("devices are still reconnecting to the hub; waiting for their reports",)
    if lost := join_truncated(sorted({each.node for each in pending if each.may_fail_over})):
        return (f"waiting for the failover from {lost}; `edgectl status` shows its progress",)
    step = f"`edgectl rollout promote {rollout.name}` continues without them"
    state = "closed" if all(each.closed_until for each in pending) else "offline"
    return (f"all devices that could health-check the revision are {state}: {step}",)


def format_delays(rollout: RolloutView) -> tuple[str, ...]:
    """Return what each waiting site waits for. Sites with the same wait share a line."""
    waiting = [each for each in rollout.units if each.waits_for]
    if not waiting:
        return ()
    waiting.sort(key=lambda each: (each.opens_at or 0.0, each.waits_for, each.site))
    first: dict[str, RolloutReplicaView] = {}
    for unit in waiting:
        first.setdefault(unit.site or unit.node, unit)
    waits = names_by_reason((site, _describe_delay(unit)) for site, unit in first.items())
    lines = (f"{', '.join(sites)}: {wait}" for wait, sites in waits.items())
    if all(each.waits_for == COPIES_HOLD for each in waiting):
        return tuple(lines)
    command = "rollout undo --now" if rollout.phase in ROLLBACK_PHASES else "deploy --now"
    return (*lines, f"`edgectl {command}` updates without waiting")


def _describe_delay(unit: RolloutReplicaView) -> str:
    if unit.waits_for == BUSY_HOLD:
        return "waits until its application is not busy"
    if unit.waits_for == COPIES_HOLD:
        return "waits for the other copies of a leader's data; see `edgectl ps`"
    if unit.opens_at:
        return f"waits for its update window, at {tables.format_time(unit.opens_at)} UTC"
    return f"waits for its update window; if it is open, check the clock of {unit.node}"


def missing_readings_hint(rollout: RolloutView) -> Iterator[str]:
    """Yield a hint if rules in ``fail_on`` lack readings."""
    idle = replicas_awaiting_readings(rollout)
    if rules := join_truncated(sorted({rule for each in idle for rule in each.awaited_rules})):
        devices = join_truncated(sorted({each.node for each in idle}))
        step = f"`edgectl rollout promote {rollout.name}` continues without them"
        yield f"waiting for readings of {rules} from the new container on {devices}: {step}"


def format_waves(rollout: RolloutView) -> tuple[str, ...]:
    """Return a progress line for each rollout wave."""
    by_site = _has_many_sites(rollout.units)
    return tuple(_wave(rollout, number, by_site=by_site) for number in range(1, rollout.waves + 1))


def format_replicas(rollout: RolloutView, *, is_log: bool = False) -> tuple[str, ...]:
    """Return a line for each replica whose rollout progress is worth showing, failures first."""
    ranks = {"failed": 0, "updating": 1, "back": 2, "offline": 3, "not verified": 3, "delayed": 3}
    if not (rollout.strategy or _has_many_sites(rollout.units)):
        ranks["proved"] = 4
    ranked = [(ranks.get(_replica_state(rollout, each), 9), each) for each in rollout.units]
    ranked.sort(key=lambda each: (each[0], each[1].wave, each[1].slot, each[1].node))
    shown = [unit for rank, unit in ranked if rank in ranks.values()]
    if _has_many_sites(shown):
        return _format_by_state(rollout, shown, is_log=is_log)
    if is_log:
        shown = list(_without_repeated_reasons(shown))
    return tuple(f"{_label(each)}: {_describe_state(rollout, each)}" for each in shown)


def _without_repeated_reasons(
    replicas: Iterable[RolloutReplicaView],
) -> Iterator[RolloutReplicaView]:
    """Replace each reason that an earlier replica has too with a reference to that replica."""
    first_by_reason: dict[str, RolloutReplicaView] = {}
    for replica in replicas:
        first = first_by_reason.setdefault(replica.reason, replica)
        is_repeated = replica.reason and first is not replica and not first.healthy
        yield replace(replica, reason=f"same as {_label(first)}") if is_repeated else replica


def _has_many_sites(replicas: Iterable[RolloutReplicaView]) -> bool:
    return len({_site(each) for each in replicas} - {""}) > MAX_SITES_IN_DETAIL


def _site(unit: RolloutReplicaView) -> str:
    return unit.site or site_and_number(unit.slot)[0]


def _format_by_state(
    rollout: RolloutView, replicas: Iterable[RolloutReplicaView], *, is_log: bool
) -> tuple[str, ...]:
    """Return a line for each workload and state. A log names only the sites that have a fault."""
    states = []
    for unit in replicas:
        is_routine = is_log and unit.online and unit.node and not unit.bad
        text = f"{workload_of(unit.slot)}: {_describe_state(rollout, unit)}"
        states.append(("" if is_routine else _site(unit), text))
    lines = []
    for text, sites in names_by_reason(states).items():
        names = join_truncated(sorted(set(sites) - {""}))
        lines.append(f"{text}, at {names}" if names else text)
    if lines[MAX_STATES_SHOWN:]:
        lines[MAX_STATES_SHOWN:] = [f"`edgectl ps {rollout.name}` lists the other replicas"]
    return tuple(lines)


def progress_log_lines(rollout: RolloutView) -> tuple[str, ...]:
    """Return rollout progress as lines for a log; the caller prints only the new ones."""
    head = ": ".join(filter(None, (format_summary(rollout), phase_reason(rollout))))
    return (head, *_details(rollout, is_log=True))


def timeout_lines(rollout: RolloutView, logged: Collection[str]) -> tuple[str, ...]:
    """Return a rollout's progress lines for a timeout error, without repeating earlier output.

    ``logged`` are the lines that were printed during the wait.
    """
    log = "\n".join(logged)
    stated = f"{log}\n{rollout.reason}"
    brief = replace(
        rollout,
        reason="" if rollout.reason in log else rollout.reason,
        units=tuple(replace(e, reason="") if e.reason in stated else e for e in rollout.units),
    )
    hints = (*blocked_devices_hint(rollout), *offline_devices_hint(rollout))
    return tuple(e for e in progress_log_lines(brief) if not (e in hints and e in logged))


def live_view_lines(rollout: RolloutView, now: float) -> tuple[str, ...]:
    """Return all lines of the live view, which is redrawn continuously."""
    notes = filter(None, (phase_reason(rollout), format_countdown(rollout, now)))
    return (format_summary(rollout), *_indented((*notes, *_details(rollout))))


def _details(rollout: RolloutView, *, is_log: bool = False) -> tuple[str, ...]:
    hints = (*blocked_devices_hint(rollout), *offline_devices_hint(rollout))
    hints += (*missing_readings_hint(rollout), *ignored_rule_warnings(rollout))
    hints += tuple(describe_switches(rollout.switches))
    replicas = format_replicas(rollout, is_log=is_log)
    return (*hints, *format_waves(rollout), *replicas, *format_delays(rollout))


def format_status(rollout: RolloutView, earlier: Collection[str] = ()) -> str:
    """Return one line with the number of finished replicas, and the first that are updating.

    A reason that one of the ``earlier`` lines gave is left out, unless the device is unreachable.
    """
    states = [(_replica_state(rollout, each), each) for each in rollout.units]
    busy = [unit for state, unit in states if state in {"updating", "back"}]
    if not busy:
        return ""
    # A replica that waits usually waits for one of the others.
    busy.sort(key=lambda e: (e.healthy, e.state == "waiting", not e.reason, e.slot))
    # If a container does not recover, its reason is in the command's error.
    printed = "\n".join(earlier)
    stated = {e.reason for e in busy if e.state != "unknown" and f"({e.reason})" in printed}
    shown = _without_repeated_reasons(
        replace(e, reason="") if e.state in STARTED_STATES or e.reason in stated else e
        for e in busy
    )
    details = (f"{_label(each)}: {_describe_state(rollout, each)}" for each in shown)
    done = sum(state in {"proved", "not verified"} for state, _ in states)
    return f"{done} of {len(states)} done; {join_truncated(details, STATUS_REPLICAS_SHOWN, '; ')}"


def format_failures(rollout: RolloutView, error: str = "") -> tuple[str, ...]:
    """Return the failed replicas, with each log and each reason once, unless ``error`` has it."""
    failed = failed_replicas(rollout)
    lines: list[str] = []
    for index, replica in enumerate(failed[:MAX_LOGS_SHOWN]):
        earlier = failed[:index]
        reason = replica.reason or "no reason given"
        is_stated = reason in error or any(each.reason == reason for each in earlier)
        lines.append(f"{_label(replica)} failed" + ("" if is_stated else f": {reason}"))
        if all(each.last_lines != replica.last_lines for each in earlier):
            lines += _indented(replica.last_lines[-MAX_LOG_LINES:])
            lines += (f"→ {hint}" for hint in hints_from_log(replica.last_lines))
    more = len(failed) - MAX_LOGS_SHOWN
    if more > 0:
        others = join_truncated(sorted({replica.node for replica in failed[MAX_LOGS_SHOWN:]}))
        lines.append(f"and {more} more failed, on {others}")
    return tuple(lines)


def format_history(
    rows: Iterable[Revision],
    notes: Mapping[int, str],
    signers: Mapping[int, str],
    images: Mapping[int, str],
) -> str:
    """Return a deployment's revisions as a table, newest first; the mappings are by revision."""
    titles = ("REVISION", "SIGNED", "BY", "WORKLOADS", "NEW IMAGES", "NOTE")
    shown = sorted(rows, key=lambda row: -row.version)
    return tables.format_table(
        titles,
        (_revision(row, notes, signers.get(row.version, "unverified"), images) for row in shown),
    )


def _revision(
    row: Revision, notes: Mapping[int, str], signer: str, images: Mapping[int, str]
) -> tuple[str, ...]:
    override = notes.get(row.version, "")
    flags = {
        "rolled back": row.is_rolled_back,
        override: bool(override),
        "deleted": row.deleted,
        "newest": row.is_newest,
    }
    note = ", ".join(flag for flag, is_set in flags.items() if is_set)
    workloads = str(row.workloads) if not row.deleted else ""
    signed_at = tables.format_time(row.issued_at)
    return str(row.version), signed_at, signer, workloads, images.get(row.version, ""), note


def _phase(rollout: RolloutView) -> str:  # noqa: PLR0911 - one for each special case
    if rollout.phase == "paused":
        return "paused by an operator" if is_paused_by_operator(rollout) else "paused"
    if rollout.phase == "waiting":
        return f"waiting for {describe_delays(each.waits_for for each in rollout.units)}"
    if rollout.phase == "going-back":
        return f"rolling back to revision {rollout.fallback}"
    if rollout.phase == "failed" and not rollout.fallback:
        return "failed"
    if remaining := rollout.nodes_not_rolled_back:
        return f"{rollout.phase}, but is still on {join_truncated(remaining)}"
    if rollout.phase in {"done", "idle", "promotable"} and rollout.switches:
        return f"is not running yet at site {join_truncated(e.site for e in rollout.switches)}"
    if rollout.phase in {"done", "idle"} and (updating := updating_replicas(rollout)):
        return f"is not running yet on {join_truncated(sorted({each.node for each in updating}))}"
    if rollout.phase == "done" and not all(each.node for each in rollout.units):
        return "has unscheduled replicas"
    return PHASE_LABELS.get(rollout.phase, rollout.phase)


def _wave(rollout: RolloutView, number: int, *, by_site: bool) -> str:
    members = [each for each in rollout.units if each.wave == number]
    states = [_replica_state(rollout, e) if e.node else "unscheduled" for e in members]
    if by_site:
        sites = names_by_reason(zip(states, map(_site, members), strict=True))
        states = [min(each, key=WORST_STATE_FIRST.index) for each in sites.values()]
    counts = Counter(states)
    wave = f"wave {number} of {rollout.waves}"
    total = pluralise(len(states), "site") if by_site else len(states)
    verified = f"{counts['proved']} of {total}"
    if not counts:
        return f"{wave}: empty"
    # After a rollback, the other replicas may be healthy in the previous revision.
    label = "updated" if rollout.phase in ROLLBACK_PHASES else "healthy"
    line = f"{wave}: {verified} verified" if rollout.strategy else f"{verified} {label}"
    shown = ("failed", "updating", "offline", "closed", "unscheduled", "not verified")
    return ", ".join((line, *(f"{counts[key]} {key}" for key in shown if counts[key])))


def _replica_state(rollout: RolloutView, unit: RolloutReplicaView) -> str:
    """Classify a replica's rollout progress. If several states apply, a failure comes first."""
    if unit.bad:
        return "failed"
    is_new = unit.version == rollout.version
    is_proved = is_new and (unit.proved if rollout.strategy else unit.healthy)
    if not unit.online and not is_proved:
        return "closed" if unit.closed_until else "offline"
    if unit.waits_for and not is_proved:
        return "delayed" if unit.wanted > unit.version > 0 else "waits"
    if rollout.phase in ROLLBACK_PHASES and rollout.fallback and unit.version != unit.wanted:
        return "back"
    if is_proved or unit.unverified == UNVERIFIED_HARDWARE:
        return "not verified" if unit.unverified else "proved"
    return "updating" if is_new or unit.wanted == rollout.version else "waits"


def _describe_state(rollout: RolloutView, unit: RolloutReplicaView) -> str:  # noqa: PLR0911 - a table
    why = f" ({unit.reason})" if unit.reason else ""
    at = f"revision {unit.version}" if unit.version else "no revision"
    match _replica_state(rollout, unit):
        case "failed":
            now = f"; now at {at}" if unit.version not in {0, rollout.version} else ""
            return f"revision {rollout.version} failed{why}{now}"
        case "offline":
            gets = f"; updates to revision {unit.wanted} after reconnecting"
            is_behind = unit.wanted not in {0, unit.version}
            return f"offline at {at}{gets if is_behind else ''}"
        case "closed":
            return f"at {at}; closed until {unit.closed_until}"
        case "delayed":
            return f"stays at {at}{why}"
        case "back":
            return f"rolling back to revision {unit.wanted}{why}"
        case _ if unit.version != rollout.version:
            state = f"updating from {at}" if unit.version else "pending"
            return f"{state}{why}"
        case _ if unit.healthy and not (unit.unverified or (unit.state == "ready" and unit.reason)):
            baking = ", in bake time" if rollout.strategy else ""
            baking = ", waiting for readings" if unit.awaited_rules else baking
            return f"{'completed' if unit.state == 'done' else 'healthy'}{baking}"
        case _:
            state = "not verified" if unit.healthy and unit.unverified else unit.state
            return f"{state or 'starting'}{why}"


def _label(unit: RolloutReplicaView) -> str:
    place = f" on {unit.node}" if unit.node else ""
    return f"{replica_of(unit.slot)}{place}"


def _indented(lines: Iterable[str]) -> tuple[str, ...]:
    return tuple(f"  {line}" for line in lines)


def hints_from_log(lines: Iterable[str]) -> tuple[str, ...]:
    """Return hints for well-known errors in a failed container's last log lines.

    Most images expect root with Docker's default capabilities. Tutti grants none by default, which
    causes the same few errors.
    """
    log = tuple(lines)
    hints = (hint for pattern, hint in HINTS_BY_LOG_PATTERN if any(map(pattern.search, log)))
    return tuple(f"{hint} ({IMAGES_DOC_PATH})" for hint in hints)
