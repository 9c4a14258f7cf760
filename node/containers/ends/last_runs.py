"""Asks Podman how the last run of each of our containers ended.

Podman's list forgets the exit code as soon as its own repair starts the program again,
which may be before anybody looked: then its events know. Each run is asked about once.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from edge.errors import EdgeError
from edge.model import MIB
from node.containers.podman_api import NOT_FOUND, Call, PodmanApi

DOWN = frozenset({"exited", "stopped"})
KILLED = 137
"""128 and SIGKILL: by the kernel, or by somebody on the device."""
INIT = "podman-init"
"""Podman's name for the tiny init inside a container."""
INIT_FAILED = 1
# What execve(2) fails with, in the words of the C library.
REASONS = "No such file or directory|Permission denied|Exec format error"
NOT_STARTED = re.compile(f"failed to exec pid1: ({REASONS})")
"""What that init (catatonit) writes when it cannot start the program. It writes piece
by piece: in the log anything may follow without a space."""
TAIL = 3
"""Lines of a log in which that stands."""


class Run(NamedTuple):
    """What Podman's list says of a container's present or last run."""

    container: str
    state: str
    pid: int
    exit_code: int
    started_at: int


class Last(NamedTuple):
    """How the last run ended, "" while none has, and whether Podman repairs it."""

    ending: str = ""
    repair_pending: bool = False


class _Known(NamedTuple):
    pid: int
    """Of the run that was seen last, 0 once its end was seen too."""
    finished_at: str = ""
    ending: str = ""


class LastRuns:
    """What is known of the last run of each container, by ID."""

    def __init__(self, api: PodmanApi) -> None:
        """Know nothing yet."""
        self._api = api
        self._known: dict[str, _Known] = {}

    def only(self, containers: Iterable[str]) -> None:
        """Forget containers that are gone."""
        kept = frozenset(containers)
        self._known = {name: each for name, each in self._known.items() if name in kept}

    def of(self, run: Run) -> Last:
        """Return how the run before the present one ended, or the one that is over."""
        known = self._known.get(run.container)
        if run.state in DOWN:
            return self._over(run, known)
        if not run.pid:
            return Last()
        if known is None or known.pid == run.pid:
            ending = known.ending if known else ""
        else:
            ending = known.ending if not known.pid else self._missed(run, known)
        self._known[run.container] = _Known(pid=run.pid, ending=ending)
        return Last(ending=ending)

    def _over(self, run: Run, known: _Known | None) -> Last:
        if run.exit_code == 0:
            ending = describe_exit({}, 0)
            self._known[run.container] = _Known(pid=0, ending=ending)
            return Last(ending=ending)
        shown = self._shown(run.container)
        if not shown:
            return Last()
        finished_at = str(shown["State"].get("FinishedAt", ""))
        if known is None or known.finished_at != finished_at:
            ending = self._ending(run.container, shown, run.exit_code)
            known = _Known(pid=0, finished_at=finished_at, ending=ending)
            self._known[run.container] = known
        return Last(ending=known.ending, repair_pending=_is_repair_pending(shown))

    def _missed(self, run: Run, known: _Known) -> str:
        """Return how a run ended that nobody saw end, "" where Podman cannot say."""
        try:
            code = self._last_code(run)
            if code is None:
                return known.ending
            return self._ending(run.container, self._shown(run.container), code)
        except EdgeError:
            return known.ending  # a reason for people is no reason to see nothing

    def _last_code(self, run: Run) -> int | None:
        filters = {"container": [run.container], "event": ["died"]}
        query = {
            "stream": "false",
            "since": str(max(0, run.started_at - 60)),
            "filters": msgspec.json.encode(filters).decode(),
        }
        lines = self._api.call(Call("GET", "/events", query)).body.splitlines()
        if not lines:
            return None
        try:
            said = msgspec.json.decode(lines[-1])["Actor"]["Attributes"]
            return int(said["containerExitCode"])
        except (msgspec.MsgspecError, KeyError, TypeError, ValueError):
            return None

    def _shown(self, container: str) -> dict[str, Any]:
        request = Call("GET", f"/containers/{container}/json")
        answer = self._api.call(request, missing_is_fine=True)
        return {} if answer.status == NOT_FOUND else dict(answer.json())

    def _ending(self, container: str, shown: dict[str, Any], code: int) -> str:
        if not may_be_the_init(shown, code):
            return describe_exit(shown, code)
        query = {"stdout": "true", "stderr": "true", "tail": str(TAIL)}
        request = Call("GET", f"/containers/{container}/logs", query)
        log = self._api.call(request, missing_is_fine=True).body
        return describe_exit(shown, code, log.decode("utf-8", "replace"))


def _is_repair_pending(shown: dict[str, Any]) -> bool:
    """Return whether Podman's restart policy has a try left for this end."""
    policy = shown["HostConfig"]["RestartPolicy"]
    tries = policy["MaximumRetryCount"] if policy["Name"] == "on-failure" else 0
    return bool(shown["RestartCount"] < tries)


def may_be_the_init(shown: Mapping[str, Any], code: int) -> bool:
    """Return whether the init may have ended, and not the program: its log tells."""
    return code == INIT_FAILED and str(shown.get("Path", "")).endswith(INIT)


def describe_exit(shown: Mapping[str, Any], code: int, log: str = "") -> str:
    """Return how a run ended; ``shown`` is Podman's description of the container."""
    said = f"ended with exit code {code}"
    why = ""
    if may_be_the_init(shown, code):
        why = _not_started(shown.get("Args") or (), log)
    elif code == KILLED:
        state, limits = shown.get("State") or {}, shown.get("HostConfig") or {}
        is_certain = bool(state.get("OOMKilled"))
        why = _out_of_memory(int(limits.get("Memory") or 0), is_certain=is_certain)
    return f"{said}: {why}" if why else said


def _not_started(arguments: Sequence[str], log: str) -> str:
    found = NOT_STARTED.search(log)
    if found is None:
        return ""
    program = next((each for each in arguments if each != "--"), "its program")
    return f"cannot start {program}: {found[1]}"


def _out_of_memory(limit: int, *, is_certain: bool) -> str:
    words = "out of memory" if is_certain else "killed, most likely out of memory"
    return f"{words}, its limit is {limit / MIB:.4g} MiB" if limit else words
