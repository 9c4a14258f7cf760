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

INITIAL_BACKOFF = 1.0
MAX_BACKOFF = 60.0
MIN_UPTIME = 1.0
"""Seconds that a container without a health check must run to count as healthy.

Most broken programs exit sooner, and their deploy must not be reported as a success.
"""
BACKOFF_RESET_AFTER = 60.0
"""Seconds of running after which earlier failures are forgotten."""
PODMAN_RESTART_GRACE = 1.0
"""Seconds to wait for Podman's own restart, which was measured at 0.13–0.35 s."""
STALE_RUNNING_STATE_TIMEOUT = 2.0
"""Seconds to wait for Podman to notice that a container's process has exited.

conmon normally notices within milliseconds, so after this time conmon is assumed dead too.
"""
RECREATE_AFTER_FAILURES = 3
"""Failed starts after which a container is recreated; power cuts can corrupt one."""
DISK_FULL_ERRORS = ("no space left on device", "disk is full", "disk quota exceeded")
"""The messages of the kernel and of Podman's database."""
MAX_BACKOFF_DOUBLINGS = 16  # 2**16 s is far past the longest pause; keeps the power small


class RestartRecord(Struct, frozen=True, kw_only=True):
    """The restart and failure history of one replica."""

    subject: str = ""
    """The revision and spec hash that this record applies to."""
    process_key: str = ""
    since: float = 0.0
    """When the container's current process was first seen running."""
    gone_at: float | None = None
    """When the container's process was first seen to have exited."""
    is_counted: bool = False
    """Whether this process's exit or failed health check was already counted."""
    is_started: bool = False
    """Whether the daemon has started the container but not yet seen it running.

    Without this, a process that exits between two observations would not be counted.
    """
    requested_stop: str = ""
    """The key of the process that an operator has last asked to stop. Its exit is no failure."""
    failures: int = 0
    failed_at: float = 0.0
    problem: str = ""
    """The message of the last failure. It is cleared after the container has run stably."""
    exit_code: int | None = None
    """The exit code, if the last failure was an exit."""
    retry_after: float = 0.0
    """The minimum delay in seconds that a registry requested."""
    failed_actions: int = 0
    """Consecutive failed actions; reset when the container runs."""
    restarts: int = 0
    restarts_before_reset: int = 0
    """The restart count when the container last ran long enough to reset the backoff."""
    reported: tuple[str, bool] = ("", False)
    """The replica's state and health in the last status report."""
    reported_at: float = 0.0
    """When the replica's reported state or health last changed (Unix time)."""
    is_adopted: bool = False
    """Whether the container started before this daemon, and has yet to get its first verdict."""

    @property
    def has_run(self) -> bool:
        """Return whether the container was started or seen running."""
        return bool(self.process_key or self.is_started)

    @property
    def consecutive_failures(self) -> int:
        """Return the exits and failed starts since the last stable run.

        Unlike `failures`, this includes Podman's own restarts.
        """
        return max(self.failures, self.failed_actions, self.restarts - self.restarts_before_reset)


def is_container_broken(record: RestartRecord) -> bool:
    """Return whether starts keep failing for a reason that a new container might not have."""
    return record.failed_actions >= RECREATE_AFTER_FAILURES and not is_disk_full(record.problem)


def is_disk_full(error: str) -> bool:
    """Return whether an error of Podman's is due to a full disk."""
    return any(each in error.lower() for each in DISK_FULL_ERRORS)


def backoff_delay(failures: int) -> float:
    """Return the backoff in seconds after this many consecutive failures."""
    if failures <= 1:
        return 0.0
    doublings = min(failures - 2, MAX_BACKOFF_DOUBLINGS)
    return min(MAX_BACKOFF, INITIAL_BACKOFF * 2.0**doublings)


def retry_at(record: RestartRecord) -> float:
    """Return the earliest time at which a failed replica may be started again."""
    return record.failed_at + max(backoff_delay(record.failures), record.retry_after)


def update_restart_record(
    record: RestartRecord, container: Container | None, now: float, *, unhealthy: str = ""
) -> RestartRecord:
    """Return the restart history, updated with the current state of the replica's container.

    ``unhealthy`` is why its health check failed, or "".
    """
    if container is None:
        return record
    is_same_process = container.is_running and container.process_key == record.process_key
    is_stop_requested = record.process_key and record.process_key == record.requested_stop
    if is_stop_requested and not is_same_process:
        record = replace(record_planned_stop(record), requested_stop="")
    if container.is_running:
        return _observe_running(record, container, now, unhealthy)
    if (
        record.has_run
        and container.state == "running"
        and container.process_key != record.process_key
    ):
        # A new process has already exited, so Podman's state is not stale. On a slow device, every
        # observation of a crash loop can look like this.
        record = _observe_running(record, container, now, "")
    return _observe_exited(record, container, now)


def podman_restart_deadline(record: RestartRecord, container: Container) -> float | None:
    """Return until when Podman may still restart an exited process, or None."""
    if record.is_counted or record.gone_at is None:
        return None
    return record.gone_at + _grace_period(container)


def record_running_container(
    record: RestartRecord, container: Container, now: float
) -> RestartRecord:
    """Return the restart history for a container that was already running when first seen."""
    since = now - MIN_UPTIME
    return replace(record, process_key=container.process_key, since=since, is_adopted=True)


def record_start(record: RestartRecord, now: float) -> RestartRecord:
    """Return the restart history, updated after the daemon has started the container."""
    return replace(record, since=now, gone_at=None, is_counted=False, is_started=True)


def record_planned_stop(record: RestartRecord) -> RestartRecord:
    """Return the restart history after a planned stop, so that the exit counts as no failure."""
    return replace(record, process_key="", is_started=False)


def record_operator_restart(record: RestartRecord, container: Container) -> RestartRecord:
    """Return the restart history with no backoff, and expecting the exit of a running process.

    The expectation outlasts the operator's call, because Podman goes on stopping the container if
    the connection is lost.
    """
    requested_stop = container.process_key if container.is_running else record.requested_stop
    return replace(record, failures=0, requested_stop=requested_stop)


def min_uptime_reached_at(record: RestartRecord) -> float:
    """Return when the container's process will have run long enough to count as started."""
    return record.since + MIN_UPTIME


def exit_reason(container: Container) -> str:
    """Return why a container last exited, as a message for users."""
    if container.is_running_without_process:
        return "the container's process has exited, but Podman still lists it as running"
    return container.exit_reason or f"ended with exit code {container.exit_code}"


def record_failure(
    record: RestartRecord, problem: str, now: float, retry_after: float = 0.0
) -> RestartRecord:
    """Return the restart history, updated with a failed container action such as a start."""
    return replace(
        record,
        failures=record.failures + 1,
        failed_actions=record.failed_actions + 1,
        failed_at=now,
        problem=problem,
        exit_code=None,
        retry_after=retry_after,
    )


def _observe_running(
    record: RestartRecord, container: Container, now: float, unhealthy: str
) -> RestartRecord:
    if container.process_key != record.process_key:
        was_stable = now - record.since >= BACKOFF_RESET_AFTER
        # If the daemon restarted it, the previous exit's reason is already recorded.
        reason = "" if record.is_started or not record.process_key else container.exit_reason
        record = replace(
            record,
            restarts=record.restarts + (1 if record.process_key else 0),
            restarts_before_reset=record.restarts if was_stable else record.restarts_before_reset,
            problem=reason or record.problem,
            exit_code=container.last_exit_code if reason else record.exit_code,
            process_key=container.process_key,
            since=now,
            gone_at=None,
            is_counted=False,
            failed_actions=0,
        )
    record = replace(record, is_started=False)
    if unhealthy and not record.is_counted:
        return _count_failure(replace(record, problem=unhealthy, exit_code=None), now)
    has_failed = bool(record.failures or record.problem)
    if not unhealthy and has_failed and now - record.since >= BACKOFF_RESET_AFTER:
        record = replace(record, restarts_before_reset=record.restarts)
        return replace(record, failures=0, problem="", exit_code=None, is_counted=False)
    return record


def _observe_exited(record: RestartRecord, container: Container, now: float) -> RestartRecord:
    if record.is_counted:
        return record
    gone_at = now if record.gone_at is None else record.gone_at
    record = replace(record, gone_at=gone_at)
    if now < gone_at + _grace_period(container):
        is_known = record.has_run and not container.is_running_without_process
        return _record_exit(record, container) if is_known else record
    if record.is_started:
        restarts = record.restarts + (1 if record.process_key else 0)
        record = replace(
            record, restarts=restarts, process_key=container.process_key, is_started=False
        )
    elif not record.process_key:
        # Never seen running: the device rebooted, or the daemon just started.
        return replace(record, is_counted=True)
    return _count_failure(_record_exit(record, container), now)


def _record_exit(record: RestartRecord, container: Container) -> RestartRecord:
    code = None if container.is_running_without_process else container.exit_code
    return replace(record, problem=exit_reason(container), exit_code=code)


def _grace_period(container: Container) -> float:
    if container.is_running_without_process:
        return STALE_RUNNING_STATE_TIMEOUT
    return PODMAN_RESTART_GRACE if container.restart_pending else 0.0


def _count_failure(record: RestartRecord, now: float) -> RestartRecord:
    was_stable = now - record.since >= BACKOFF_RESET_AFTER
    count = 1 if was_stable else record.failures + 1
    return replace(record, failures=count, failed_at=now, is_counted=True)
