"""Turns health check results into a readiness and liveness verdict.

- A replica is *starting* until its first success. It is then *healthy* until
  ``fail_after`` consecutive failures make it *unhealthy*; one success reverts that.
- Until the first success, probes run quickly (50 ms, 100 ms, 200 ms, … up to
  ``every``), so a deploy does not wait for a full interval. These extra probes cannot
  fail a replica sooner: a failure counts at most once per ``every``, and not at all
  during ``start_period``.
- With ``start_interval``, a container's first start follows Docker's schedule instead. Database
  images run a temporary server while they initialise, which a quick probe would take for the
  real one.
"""

from msgspec import Struct
from msgspec.structs import replace

from edge.model import Health, ReplicaStatus
from node.containers.replica import HealthVerdict
from node.reconcile.backoff import RestartRecord
from node.rollout.bake_time import HealthSample
from node.rollout.crash_loops import CRASH_LOOP_THRESHOLD

FIRST_PROBE_DELAY = 0.05
"""Seconds from start to the first probe; a small web server needs 6 ms to be ready."""
START_GAP_MAX = 30.0
"""The longest wait between probes with ``start_interval``; a deploy cannot wait for minutes."""


class ProbeState(Struct, frozen=True, kw_only=True):
    """The health check state of one container process."""

    started_at: float
    next_at: float
    gap: float = FIRST_PROBE_DELAY
    """Seconds between probes while the container is starting. It doubles after each failure."""
    counted_at: float
    """When a probe result last counted towards the verdict, or when the start period ends."""
    failures: int = 0
    verdict: HealthVerdict = "starting"
    has_passed: bool = False
    """Whether any probe of this process has succeeded."""
    is_paced: bool = False
    """Whether the probes until the first success follow ``start_interval`` and ``every``."""
    reason: str = ""
    """The error message of the last failed probe."""


def initial_state(now: float, health: Health, *, is_first_start: bool = False) -> ProbeState:
    """Return the probe state of a container that was just seen running."""
    is_paced = is_first_start and health.start_interval > 0
    gap = _paced_gap(health, 0.0) if is_paced else min(FIRST_PROBE_DELAY, health.every)
    counted_at = now + health.start_period
    return ProbeState(started_at=now, next_at=now + gap, counted_at=counted_at, is_paced=is_paced)


def _paced_gap(health: Health, uptime: float) -> float:
    gap = health.start_interval if uptime < health.start_period else health.every
    return min(gap, START_GAP_MAX)


def record_result(state: ProbeState, health: Health, now: float, problem: str) -> ProbeState:
    """Return the state after a probe; an empty ``problem`` means success."""
    if not problem:
        state = replace(state, next_at=_next_probe_at(now, health), counted_at=now)
        return replace(state, failures=0, verdict="healthy", has_passed=True, reason="")
    state = _count_failure(state, health, now)
    return replace(_schedule_retry(state, health, now), reason=problem)


def unhealthy_reason(state: ProbeState, health: Health) -> str:
    """Return why a replica is unhealthy, with a hint if it never became ready."""
    reason = f"unhealthy: {state.reason}" if state.reason else "unhealthy"
    if state.has_passed or not health.restart:
        return reason
    period = f"{health.start_period:g} s" if health.start_period else "none"
    hint = f"if it needs longer to start, raise health.start_period ({period} now)"
    return f"{reason}; {hint}, else see its logs"


def _count_failure(state: ProbeState, health: Health, now: float) -> ProbeState:
    is_healthy = state.verdict == "healthy"
    if not is_healthy and now < state.counted_at + health.every:
        return state
    failures = state.failures + 1
    is_down = failures >= health.fail_after
    verdict: HealthVerdict = "unhealthy" if is_down else state.verdict
    return replace(state, failures=failures, counted_at=now, verdict=verdict)


def _schedule_retry(state: ProbeState, health: Health, now: float) -> ProbeState:
    if state.verdict != "starting":
        return replace(state, next_at=_next_probe_at(now, health))
    if state.is_paced:
        return replace(state, next_at=now + _paced_gap(health, now - state.started_at))
    gap = min(state.gap * 2, health.every)
    return replace(state, gap=gap, next_at=now + gap)


def _next_probe_at(now: float, health: Health) -> float:
    """Return the next probe time, at least half an interval from now.

    Probes with the same interval run at the same time, so that the device wakes up less often.
    """
    tick = (now + health.every / 2) // health.every + 1
    return tick * health.every


def health_sample(
    status: ReplicaStatus, record: RestartRecord, state: ProbeState | None
) -> HealthSample:
    """Summarise a replica's status, restarts and health checks, to decide on a rollback."""
    is_unhealthy = state is not None and state.verdict == "unhealthy"
    probed = state.reason if state else ""
    # A container that is left running fails only once, but gets the same report with its log.
    marked = CRASH_LOOP_THRESHOLD if is_unhealthy and status.state == "running" else 0
    verdict = (status.reason if marked else "") or probed
    return HealthSample(
        slot=status.slot,
        version=status.version,
        has_begun=record.has_run or record.failures > 0,
        is_healthy=status.healthy,
        is_unhealthy=is_unhealthy,
        failures=max(record.failures, record.restarts),
        consecutive_failures=max(record.consecutive_failures, marked),
        reason=(verdict if is_unhealthy else "") or record.problem or probed,
    )
