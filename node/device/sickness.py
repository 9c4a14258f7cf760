"""Decides whether this device is sick: online, but unable to do its work.

The daemon's parts note their symptoms here, each from its own thread. The mesh thread evaluates
them, because it keeps running when a hung disk blocks the event loop. It gossips the cause, from
which each neighbour builds the same `Verdict`.
"""

from collections.abc import Callable, Mapping
from math import inf

from msgspec import Struct, field

from edge.model import sickness
from edge.model.sickness import Cause
from edge.util.text_utils import to_single_line
from netmesh.gossip import SICK_KEY
from netmesh.view import MeshView, Peer
from netmesh.wire import GOSSIP_BODY_MAX
from node.device.problems import DeviceProblems

SICK_AFTER = 30.0
"""Seconds for which a symptom must last. A slow SD card stalls for several seconds in a pull."""
PODMAN_DOUBTED_AFTER = 10.0
"""Seconds without a requested listing after which nothing should rely on Podman."""
DISK_DOUBTED_AFTER = 3.0
"""Seconds after which an unfinished probe of the disk may explain why a replica fails."""
RECOVERY_MIN, RECOVERY_MAX = 300.0, 3600.0
"""Seconds for which a device is recovering after a sickness. Each relapse doubles the time."""
YIELD_PERIOD = 30.0
"""Seconds after a sickness in which a device still yields to the neighbours that replaced it."""
LOOP_IDLE_MAX = 6.0
"""Seconds for which a working event loop may go without noting that it runs."""
EVALUATION_GAP_MAX = 10.0
"""After more seconds than this between two evaluations, the whole daemon was suspended."""
WITNESSES_MIN = 2
"""The neighbours that must have working tunnels, to show that this device's are the broken ones."""
TUNNEL_PROBLEMS = frozenset({"wireguard", "tunnel-traffic"})
DISK_ERRORS = frozenset({Cause.READ_ONLY_DISK, Cause.DISK_ERROR})
CAUSE_LENGTH_MAX = 32

RECOVERING = "recovering"
"""The body of `SICK_KEY` is this, or the `Cause`."""
TROUBLE_KEY = "trouble"
"""The gossip key of `Verdict.trouble`."""
TUNNELS_KEY = "tunnels"
"""The gossip key of a device that has had an answer to its last probe of the tunnels."""


class Verdict(Struct, frozen=True, kw_only=True):
    """A device's health verdict: whether it can do its work. The default is a healthy device."""

    cause: str = ""
    """The `Cause` of its sickness, or ""."""
    trouble: str = ""
    """Why it takes no new replicas, or "". A Podman that reports a fault sets this at once."""
    is_recovering: bool = False
    sick_since: float = -inf
    """On the device itself, until `YIELD_PERIOD` after its sickness: when that sickness began."""

    @property
    def can_stop_containers(self) -> bool:
        """Return whether Podman can be trusted to stop a container, and to report that it has."""
        return self.cause in {"", Cause.TUNNELS}

    def gives_up(self, *, is_working: bool, has_only_copy: bool = False) -> bool:
        """Return whether a device with this verdict lets a neighbour take over one of its replicas.

        A replica that does not work is given up on any fault of the device. One that may still work
        (``is_working``) stays if only Podman is broken. It also stays with ``has_only_copy``, which
        means that its data is not replicated, so it would start empty elsewhere.
        """
        if not is_working:
            return bool(self.trouble)
        return self.cause not in {"", Cause.PODMAN} and not has_only_copy

    def yields_to(self, peer: Peer) -> bool:
        """Return whether a neighbour's takeover counts as a result of this device's sickness.

        It does if the two have been in contact ever since the sickness began. Otherwise the
        takeover may be due to a network split, and the workload's ``rejoin`` setting decides who
        keeps the replica.
        """
        return peer.lost_at < self.sick_since


HEALTHY = Verdict()


def read_verdict(view: MeshView, device: str) -> Verdict:
    """Return a neighbour's own health verdict, from its gossip."""
    state = view.gossip_body(device, SICK_KEY)
    trouble = view.gossip_body(device, TROUBLE_KEY)
    if not (state or trouble):
        return HEALTHY
    word = _decode(state)[:CAUSE_LENGTH_MAX]
    cause = "" if word == RECOVERING else word
    # A device whose event loop is blocked gossips only the cause.
    summary = _decode(trouble) or (cause and sickness.describe(cause, "").summary)
    return Verdict(cause=cause, trouble=summary, is_recovering=word == RECOVERING)


def encode_trouble(trouble: str) -> bytes:
    """Encode the reason why this device takes no new replicas, truncated to fit into gossip."""
    return to_single_line(trouble).encode()[:GOSSIP_BODY_MAX]


def _decode(body: bytes) -> str:
    return to_single_line(body.decode(errors="ignore"))


class Symptom(Struct, frozen=True):
    """A fault of this device, with the time at which it began, in seconds since boot."""

    since: float
    detail: str = ""


def _is_fault(cause: Cause, symptom: Symptom, now: float) -> bool:
    """Return whether a symptom can make replicas fail. A check that has just begun cannot."""
    limit = DISK_DOUBTED_AFTER if cause == Cause.HUNG_DISK else PODMAN_DOUBTED_AFTER
    is_stall = now >= symptom.since + limit
    return cause != Cause.TUNNELS and (bool(symptom.detail) or is_stall)


class DeviceChecks(Struct, frozen=True, kw_only=True):
    """What the checks of the disk and of Podman have shown; times are seconds since boot."""

    passed_at: float
    """Both have passed a check that began at this time or later."""
    faulty_at: float
    """When one of them last had an error, or was stalled."""


class SicknessMonitor(Struct, kw_only=True):
    """Collects this device's symptoms, and decides from them whether it is sick."""

    problems: DeviceProblems
    loop_ran_at: float = inf
    podman_problem: str = ""
    """Why Podman says that it cannot run containers, or why it does not say anything."""
    is_store_failing: bool = False
    """Whether the disk with the volumes has failed its last probe, so that reads may be wrong."""
    is_store_full: bool = False
    """Whether that disk lacks blocks or inodes for a user other than root. This is no sickness."""
    request_disk_check: Callable[[], None] | None = None
    """Makes the disk's prober write at once; None until that prober exists."""
    disk_passed_at: float = -inf
    """When the last probe began that wrote to the disks, and passed."""
    _faulty_at: float = -inf
    _symptoms: dict[Cause, Symptom] = field(default_factory=dict)
    _state: tuple[str, str] = ("", "")
    """The cause or `RECOVERING`, and the symptom's detail. Other threads read both at once."""
    _evaluated_at: float = -inf
    _awake_since: float = -inf
    _sick_since: float = -inf
    _sick_at: float = -inf
    _recovery: float = 0.0
    _recovered_at: float = -inf

    @property
    def verdict(self) -> Verdict:
        state, detail = self._state
        cause = "" if state == RECOVERING else state
        trouble = self.podman_problem
        if cause and not (cause == Cause.PODMAN and trouble):
            trouble = sickness.describe(cause, "", detail).summary
        return Verdict(
            cause=cause,
            trouble=trouble,
            is_recovering=state == RECOVERING,
            sick_since=self._sick_since,
        )

    @property
    def gossip(self) -> bytes:
        """Return this device's health for gossip: the cause of its sickness, or `RECOVERING`.

        The result is b"" on a healthy device.
        """
        return self._state[0].encode()

    @property
    def can_break_replicas(self) -> bool:
        """Return whether this device has a fault that could make its replicas fail.

        A disk error counts at once, even before the device is declared sick.
        """
        has_disk_error = any(each in self._symptoms for each in DISK_ERRORS)
        return has_disk_error or self.verdict.cause not in {"", Cause.TUNNELS}

    @property
    def lacks_tunnels(self) -> bool:
        """Return whether this device currently reports a problem with its WireGuard tunnels.

        The fault may be on this device or on a neighbour.
        """
        return any(each.kind in TUNNEL_PROBLEMS for each in self.problems.current())

    def checks(self, listed_at: float) -> DeviceChecks:
        """Return the results of the checks, given when Podman's last container list began."""
        disk_passed_at = self.disk_passed_at if self.request_disk_check else inf
        return DeviceChecks(passed_at=min(listed_at, disk_passed_at), faulty_at=self._faulty_at)

    def note(self, cause: Cause, since: float, detail: str = "") -> None:
        """Record a symptom. One that is already known keeps its start, and its first detail."""
        known = self._symptoms.get(cause, Symptom(since))
        self._symptoms[cause] = Symptom(known.since, known.detail or detail)

    def explain(self, cause: Cause, detail: str) -> None:
        """Replace the detail of a symptom, if it is present."""
        if known := self._symptoms.get(cause):
            self._symptoms[cause] = Symptom(known.since, detail)

    def clear(self, cause: Cause) -> None:
        """Record that a symptom has ended."""
        self._symptoms.pop(cause, None)

    def has_symptom(self, cause: Cause, *, since: float) -> bool:
        """Return whether a symptom is present, and began at ``since`` or earlier."""
        return self._symptoms.get(cause, Symptom(inf)).since <= since

    def is_podman_failing(self, now: float) -> bool:
        """Return whether Podman's container list is late, even if the device is not yet sick."""
        return self.has_symptom(Cause.PODMAN, since=now - PODMAN_DOUBTED_AFTER)

    def evaluate(self, view: MeshView, failure_timeout: float, now: float) -> bool:
        """Decide again whether the device is sick; return whether the verdict changed.

        A symptom makes it sick after lasting for both `SICK_AFTER` and ``failure_timeout``, the
        seconds of silence after which a device counts as dead. Call this every few seconds.
        """
        if now > self._evaluated_at + EVALUATION_GAP_MAX:
            self._awake_since = now
        self._evaluated_at = now
        before = self._state
        if not (self._symptoms or before[0] or now > self.loop_ran_at + LOOP_IDLE_MAX):
            return False  # an idle device does this all the time
        symptoms = self._current_symptoms(view, now)
        if any(_is_fault(cause, each, now) for cause, each in symptoms.items()):
            self._faulty_at = now
        began_by = now - max(SICK_AFTER, failure_timeout)
        lasting = {
            cause
            for cause, each in symptoms.items()
            if cause == before[0] or max(each.since, self._awake_since) <= began_by
        }
        if lasting:
            # A disk's error explains a failure of Podman that was noticed a little earlier.
            lasting |= symptoms.keys() & DISK_ERRORS
            cause = next(each for each in Cause if each in lasting)
            if self._sick_since == -inf:
                self._sick_since = now
            self._sick_at = now
            self._state = (cause, symptoms[cause].detail)
        else:
            self._state = (self._recover(now), "")
            if now > self._sick_at + YIELD_PERIOD:
                self._sick_since = -inf
        return self._state != before

    def report(self, name: str) -> None:
        """Update the reported problems of this device, called ``name``, to match the verdict."""
        state, detail = self._state
        for cause in Cause:
            problem = sickness.describe(cause, name, detail)
            if cause == state:
                self.problems.report(problem.kind, problem.summary, problem.advice)
            else:
                self.problems.resolve(problem.kind)
        if state != RECOVERING:
            self.problems.resolve(sickness.RECOVERING_PROBLEM)
            return
        summary = "it was sick recently, and is the last choice for a failover"
        advice = f"see `edgectl logs --system {name}` for the cause"
        self.problems.report(sickness.RECOVERING_PROBLEM, summary, advice, is_limitation=True)

    def _current_symptoms(self, view: MeshView, now: float) -> Mapping[Cause, Symptom]:
        symptoms = self._symptoms.copy()
        if now > self.loop_ran_at + LOOP_IDLE_MAX:
            symptoms[Cause.HUNG_DAEMON] = Symptom(self.loop_ran_at + LOOP_IDLE_MAX)
        if Cause.TUNNELS in symptoms:
            reachable = (device for device, peer in view.peers.items() if peer.is_reachable)
            if sum(bool(view.gossip_body(each, TUNNELS_KEY)) for each in reachable) < WITNESSES_MIN:
                del symptoms[Cause.TUNNELS]
        return symptoms

    def _recover(self, now: float) -> str:
        """Return `RECOVERING` for a period after the device was sick, and otherwise "".

        The period doubles, up to `RECOVERY_MAX`, each time the device soon becomes sick again.
        """
        if self._state[0] not in {"", RECOVERING}:
            is_relapse = now < self._recovered_at + RECOVERY_MAX
            self._recovery = min(2 * self._recovery, RECOVERY_MAX) if is_relapse else RECOVERY_MIN
            self._recovered_at = now + self._recovery
        return RECOVERING if now < self._recovered_at else ""
