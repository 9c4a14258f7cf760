"""Restart backoff: counts a replica's failures and sets the delay before a retry.

After each start by the daemon, Podman restarts a crashed container a few times by
itself (`container_spec.PODMAN_RESTART_TRIES`, docs/adr/0009-crash-repair.md). Further
failures are counted here:

- The daemon's first restart is immediate; then it waits 1 s, doubling up to 60 s.
- A run of 60 s or more resets the count.
- A new revision or spec starts a new `RestartRecord`, so it never waits because of the
  failures of what it replaces.

All times are in seconds of the caller's monotonic clock.
"""

from msgspec import Struct
from msgspec.structs import replace

from node.containers.replica import Container

FIRST_PAUSE = 1.0
LONGEST_PAUSE = 60.0
STEADY_AFTER = 1.0
"""Seconds that a container without a health check must run to count as healthy.

Most broken programs exit sooner, and their deploy must not be reported as a success.
"""
GOOD_RUN = 60.0
"""Seconds of running after which earlier failures are forgotten."""
REPAIR_GRACE = 1.0
"""Seconds to wait for Podman's own restart, which was measured at 0.13–0.35 s."""
LOST_AFTER = 2.0
"""Seconds that Podman may report a dead process as running.

conmon notices an exit in milliseconds, so after this it must be dead too.
"""
REMAKE_AFTER = 3
"""Failed starts after which a container is recreated; power cuts can corrupt one."""
DOUBLINGS = 16  # 2**16 s is far past the longest pause; keeps the power small


class Trail(Struct, frozen=True, kw_only=True):
    """The restart and failure history of one replica."""

    about: str = ""
    """The revision and spec hash that this record applies to."""
    life: str = ""
    since: float = 0.0
    """When the current process was first seen."""
    gone_at: float | None = None
    """When its process was first seen to be gone."""
    is_over: bool = False
    """Whether this process's exit or failed health check was already counted."""
    is_started: bool = False
    """Whether the daemon started it but has not seen it running.

    Without this, a process that exits between two observations would not be counted.
    """
    failures: int = 0
    failed_at: float = 0.0
    problem: str = ""
    """The last failure's message; a stable run clears it."""
    asked: float = 0.0
    """The minimum delay in seconds that a registry requested."""
    refused: int = 0
    """Consecutive failed actions; reset when the container runs."""
    restarts: int = 0
    forgiven: int = 0
    """The restart count at the time of the last stable run."""
    shown: tuple[str, bool] = ("", False)
    """State and health as last reported."""
    shown_at: float = 0.0
    """Seconds since the epoch, by the device's clock, when that changed."""

    @property
    def in_a_row(self) -> int:
        """Return the exits and failed starts since the last stable run.

        Unlike `failures`, this includes Podman's own restarts.
        """
        return max(self.failures, self.refused, self.restarts - self.forgiven)


def pause(failures: int) -> float:
    """Return the backoff in seconds after this many consecutive failures."""
    if failures <= 1:
        return 0.0
    doublings = min(failures - 2, DOUBLINGS)
    return min(LONGEST_PAUSE, FIRST_PAUSE * 2.0**doublings)


def ready_at(record: Trail) -> float:
    """Return the earliest time for the next try."""
    return record.failed_at + max(pause(record.failures), record.asked)


def follow(
    record: Trail, container: Container | None, now: float, *, unhealthy: str = ""
) -> Trail:
    """Return the record updated with an observation of the replica's container.

    ``unhealthy`` is why its health check failed, or "".
    """
    if container is None:
        return record
    if container.is_running:
        return _running(record, container, now, unhealthy)
    return _gone(record, container, now)


def patience_until(record: Trail, container: Container) -> float | None:
    """Return until when Podman may still restart an exited process, or None."""
    if record.is_over or record.gone_at is None:
        return None
    return record.gone_at + _grace_period(container)


def adopted(record: Trail, container: Container, now: float) -> Trail:
    """Return the record for a container that was running before it was observed."""
    return replace(record, life=container.life, since=now - STEADY_AFTER)


def started(record: Trail, now: float) -> Trail:
    """Return the record after the daemon has started the container."""
    return replace(record, since=now, gone_at=None, is_over=False, is_started=True)


def steady_at(record: Trail) -> float:
    """Return when the current process reaches the minimum uptime."""
    return record.since + STEADY_AFTER


def ending(container: Container) -> str:
    """Return why a container last exited, as a message for users."""
    if container.is_lost:
        return "its process is gone and Podman did not notice"
    return container.ending or f"ended with exit code {container.exit_code}"


def failed(record: Trail, problem: str, now: float, asked: float = 0.0) -> Trail:
    """Return the record after a failed action."""
    after = _failed(record, problem, now)
    return replace(after, refused=record.refused + 1, asked=asked)


def _running(record: Trail, container: Container, now: float, unhealthy: str) -> Trail:
    if container.life != record.life:
        was_stable = now - record.since >= GOOD_RUN
        # If the daemon restarted it, the previous exit's reason is already recorded.
        reason = "" if record.is_started or not record.life else container.ending
        record = replace(
            record,
            restarts=record.restarts + (1 if record.life else 0),
            forgiven=record.restarts if was_stable else record.forgiven,
            problem=reason or record.problem,
            life=container.life,
            since=now,
            gone_at=None,
            is_over=False,
            refused=0,
        )
    record = replace(record, is_started=False)
    if unhealthy and not record.is_over:
        return _counted(record, unhealthy, now)
    is_marked = bool(record.failures or record.problem)
    if not unhealthy and is_marked and now - record.since >= GOOD_RUN:
        restarts = record.restarts
        return replace(record, failures=0, problem="", is_over=False, forgiven=restarts)
    return record


def _gone(record: Trail, container: Container, now: float) -> Trail:
    if record.is_over:
        return record
    if record.gone_at is None:
        record = replace(record, gone_at=now)
    gone_at = now if record.gone_at is None else record.gone_at
    if now < gone_at + _grace_period(container):
        is_known = bool(record.life or record.is_started) and not container.is_lost
        return replace(record, problem=ending(container)) if is_known else record
    if record.is_started:
        again = 1 if record.life else 0
        record = replace(
            record,
            restarts=record.restarts + again,
            life=container.life,
            is_started=False,
        )
    elif not record.life:
        # Never seen running: the device rebooted, or the daemon just started.
        return replace(record, is_over=True)
    return _counted(record, ending(container), now)


def _grace_period(container: Container) -> float:
    if container.is_lost:
        return LOST_AFTER
    return REPAIR_GRACE if container.repair_pending else 0.0


def _counted(record: Trail, problem: str, now: float) -> Trail:
    was_stable = now - record.since >= GOOD_RUN
    count = 1 if was_stable else record.failures + 1
    return replace(_failed(record, problem, now), failures=count, is_over=True)


def _failed(record: Trail, problem: str, now: float) -> Trail:
    count = record.failures + 1
    return replace(record, failures=count, failed_at=now, problem=problem)
