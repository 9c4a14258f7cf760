"""Finds out why each container last exited, and describes it for users.

Podman's list loses the exit code once its restart policy restarts the container, so the
code is then read from Podman's events. Each exit is queried once.

The code alone hides two common causes: a command missing from the image exits with 1,
because the init cannot start it, and running out of memory exits with 137.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from edge.errors import EdgeError
from edge.model import MIB
from edge.util import decoding
from node.containers.podman_api import PodmanApi, PodmanRequest

STOPPED_STATES = frozenset({"exited", "stopped"})
KILLED_EXIT_CODE = 137
"""The exit code of a process killed by SIGKILL (128 + 9), such as by the OOM killer."""
INIT_BINARY = "podman-init"
"""Podman's name for the tiny init inside a container."""
INIT_FAILURE_EXIT_CODE = 1
# The C library's messages for execve(2) errors.
EXECVE_ERRORS_REGEX = "No such file or directory|Permission denied|Exec format error"
EXEC_FAILED_PATTERN = re.compile(f"failed to exec pid1: ({EXECVE_ERRORS_REGEX})")
"""Matches the error that podman-init logs when it cannot start the container's command."""
LOG_TAIL_LINES = 3
"""How many of a container's last log lines are searched for podman-init's error message."""


class ProcessInfo(NamedTuple):
    """The process fields of one entry in Podman's container list."""

    container: str
    state: str
    pid: int
    exit_code: int
    started_at: int


class LastExit(NamedTuple):
    """Why a container last exited ("" if never), and whether Podman will restart it."""

    exit_reason: str = ""
    restart_pending: bool = False
    code: int | None = None
    has_failed_exec: bool = False
    """Whether podman-init could not start the command, so that the program never ran."""


class _CachedExit(NamedTuple):
    pid: int
    """The PID of the container's last seen process, or 0 once that process was seen to exit."""
    finished_at: str = ""
    last: LastExit = LastExit()


class ExitTracker:
    """Caches the last exit of each container, by container ID."""

    def __init__(self, api: PodmanApi) -> None:
        self._api = api
        self._cache: dict[str, _CachedExit] = {}

    def prune(self, containers: Iterable[str]) -> None:
        """Drop the cached exits of containers that no longer exist."""
        existing = frozenset(containers)
        self._cache = {name: each for name, each in self._cache.items() if name in existing}

    def last_exit(self, run: ProcessInfo) -> LastExit:
        """Return why the container last exited, whether or not it is running again."""
        cached = self._cache.get(run.container)
        if run.state in STOPPED_STATES:
            return self._exit_of_stopped(run, cached)
        if not run.pid:
            return LastExit()
        last = cached.last if cached else LastExit()
        if cached and cached.pid not in {0, run.pid}:
            last = self._describe_missed_exit(run) or last
        self._cache[run.container] = _CachedExit(pid=run.pid, last=last)
        return last

    def _exit_of_stopped(self, run: ProcessInfo, cached: _CachedExit | None) -> LastExit:
        if run.exit_code == 0:
            last = LastExit(describe_exit({}, 0), code=0)
            self._cache[run.container] = _CachedExit(pid=0, last=last)
            return last
        inspected = self._api.inspect(run.container)
        if not inspected:
            return LastExit()
        finished_at = str(inspected["State"].get("FinishedAt", ""))
        if cached is None or cached.finished_at != finished_at:
            last = self._describe(run.container, inspected, run.exit_code)
            cached = _CachedExit(pid=0, finished_at=finished_at, last=last)
            self._cache[run.container] = cached
        return cached.last._replace(restart_pending=_is_restart_pending(inspected))

    def _describe_missed_exit(self, run: ProcessInfo) -> LastExit | None:
        """Describe a container exit that happened between two polls, if Podman recorded it."""
        try:
            code = self._last_code(run)
            if code is None:
                return None
            return self._describe(run.container, self._api.inspect(run.container), code)
        except EdgeError:
            return None  # a missing description must not fail the observation

    def _last_code(self, run: ProcessInfo) -> int | None:
        filters = {"container": [run.container], "event": ["died"]}
        since = str(max(0, run.started_at - 60))
        encoded = msgspec.json.encode(filters).decode()
        query = {"stream": "false", "since": since, "filters": encoded}
        lines = self._api.send_request(PodmanRequest("GET", "/events", query)).body.splitlines()
        try:
            return int(msgspec.json.decode(lines[-1])["Actor"]["Attributes"]["containerExitCode"])
        except (LookupError, TypeError, ValueError, *decoding.DECODE_ERRORS):
            return None

    def _describe(self, container: str, inspected: dict[str, Any], code: int) -> LastExit:
        if not may_be_podman_init_failure(inspected, code):
            return LastExit(describe_exit(inspected, code), code=code)
        query = {"stdout": "true", "stderr": "true", "tail": str(LOG_TAIL_LINES)}
        reply = self._api.read_container(container, "logs", **query)
        log = reply.body.decode("utf-8", "replace") if reply else ""
        reason = describe_exit(inspected, code, log)
        return LastExit(reason, code=code, has_failed_exec=bool(EXEC_FAILED_PATTERN.search(log)))


def _is_restart_pending(inspected: dict[str, Any]) -> bool:
    """Return whether Podman's restart policy has a retry left."""
    policy = inspected["HostConfig"]["RestartPolicy"]
    tries = policy["MaximumRetryCount"] if policy["Name"] == "on-failure" else 0
    return bool(inspected["RestartCount"] < tries)


def may_be_podman_init_failure(inspected: Mapping[str, Any], code: int) -> bool:
    """Return whether the exit code may mean that podman-init could not start the command.

    Only the container's log can confirm it.
    """
    return code == INIT_FAILURE_EXIT_CODE and str(inspected.get("Path", "")).endswith(INIT_BINARY)


def describe_exit(inspected: Mapping[str, Any], code: int, log: str = "") -> str:
    """Describe a container's exit for users, given Podman's inspect output."""
    summary = f"ended with exit code {code}"
    cause = ""
    if may_be_podman_init_failure(inspected, code):
        cause = _describe_exec_failure(inspected.get("Args") or (), log)
    elif code == KILLED_EXIT_CODE:
        state = inspected.get("State") or {}
        limits = inspected.get("HostConfig") or {}
        is_certain = bool(state.get("OOMKilled"))
        cause = _describe_oom(int(limits.get("Memory") or 0), is_certain=is_certain)
        if not is_certain and (limits.get("RestartPolicy") or {}).get("Name") == "no":
            cause += "; a strict replica is also killed when its lease expires"
    return f"{summary}: {cause}" if cause else summary


def _describe_exec_failure(arguments: Sequence[str], log: str) -> str:
    match = EXEC_FAILED_PATTERN.search(log)
    if match is None:
        return ""
    program = next((each for each in arguments if each != "--"), "its program")
    return f"cannot start {program}: {match[1]}"


def _describe_oom(limit: int, *, is_certain: bool) -> str:
    cause = "out of memory" if is_certain else "killed, most likely out of memory"
    return f"{cause}, its limit is {limit / MIB:.4g} MiB" if limit else cause
