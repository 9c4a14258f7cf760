"""Decides which restarts must wait because an application reports that it is busy.

A *guard* is a replica whose running revision has ``busy.updates``. Its ``busy`` probe can delay its
own restart, that of its ``together`` group, and that of its direct and indirect dependencies at its
site. Those that it gains in a newer revision count too, and if they are new workloads, the probe
delays their first start.

A device gossips a request before it restarts such a workload, and the devices with guards gossip
their probes' answers. The restart waits until every guard has answered.

``at_most`` limits the delay. It counts from a guard's first busy answer until the guard's device
has completed the update, so several restarts in one update share the limit.

After a failover or a boot, a replica starts in the revision that it had. It is not updated until it
is healthy. If it is a guard, it counts as busy until then.
"""

from collections.abc import Iterable, Mapping
from typing import Annotated

from msgspec import Meta, Struct

from edge.documents import Deployment
from edge.model import Busy, ReplicaStatus, conditions
from edge.names import Short, deployment_of
from edge.placement.colocation import colocation_group_key
from edge.runs import dependencies
from edge.util.units import DAY, format_exact_duration
from netmesh.gossip import DEFERRED_KEY_PREFIX
from node.containers.replica import Blocker, Replica
from node.desired.restart_requests import (
    PROBE_HOLD,
    RestartReason,
    RestartRequest,
    first_start_subject,
)
from node.failover.models import replica_hash
from node.rollout.revision_rules import DeploymentsByRevision

Question = tuple[RestartReason, int]
"""What a probe learns: the reason for the restart, and the waiting revision."""
QUESTIONS_MAX = 3
"""For one workload, so that a gossip entry fits. The others are asked when these are done."""
TIMER_SAVE_INTERVAL = 300.0
"""The most seconds of a wait that a power cut loses. Saving more often would wear the flash."""
START_TIMEOUT = 120.0
"""The most seconds for which a replica that is still starting delays restarts."""
STARTING_HOLD = Blocker(
    conditions.BUSY_HOLD, "blocks update", "the update waits until it has started"
)


class Guard(Struct, frozen=True, kw_only=True):
    """A local replica whose ``busy`` probe can delay restarts, its own or those of others."""

    replica: Replica
    busy: Busy
    is_together: bool
    local_needs: frozenset[str]
    """The `RestartRequest.subject` of each workload that it needs, or gains as a group member."""
    site_needs: frozenset[str]
    """The subjects of the workloads that it needs on any device of the site."""

    def protects(self, request: RestartRequest) -> bool:
        """Return whether this replica's ``busy`` probe can delay a local replica's restart."""
        own = self.replica.slot
        if deployment_of(request.slot) != self.replica.deployment:
            return False
        if request.subject in self.site_needs:
            return True
        if self.is_together and colocation_group_key(request.slot) != colocation_group_key(own):
            return False
        is_member = self.is_together or request.slot == own
        return request.subject in self.local_needs or (is_member and not request.is_first_start)


class BusyAnswer(Struct, frozen=True, array_like=True):
    """The gossiped answer of ``busy`` probes (guards) on whether a workload may restart."""

    guard: Short
    """The workload of a busy guard, or else of any guard."""
    at_most: Annotated[float, Meta(ge=0, le=7 * DAY)]
    idle: tuple[Question, ...] = ()
    busy: tuple[Question, ...] = ()


class BusyTimer(Struct, frozen=True, kw_only=True):
    """How long a ``busy`` probe has delayed updates or secret rotations. It is stored on disk."""

    revision: int
    """The newest revision that the guard was asked about."""
    waited: float = 0.0
    counted_at: float
    """The seconds since boot at which `waited` was exact."""

    def elapsed(self, now: float) -> float:
        """Return the seconds for which the probe has delayed restarts so far.

        The clock restarts at a boot, so the result may then be too low. It is never too high.
        """
        return self.waited + max(0.0, now - self.counted_at)

    def advance(self, revision: int, now: float) -> BusyTimer:
        """Return the timer with the elapsed time added, for the caller to save.

        ``revision`` is the newest revision whose update is being delayed. To limit disk writes, the
        timer is returned unchanged until `TIMER_SAVE_INTERVAL` has passed or that revision rises.
        """
        if revision <= self.revision and 0 <= now - self.counted_at < TIMER_SAVE_INTERVAL:
            return self
        revision = max(revision, self.revision)
        return BusyTimer(revision=revision, waited=self.elapsed(now), counted_at=now)


def find_guard(replica: Replica, revisions: DeploymentsByRevision) -> Guard | None:
    """Return a `Guard` that says which restarts a replica's ``busy`` probe can delay.

    Return None unless the workload has ``busy.updates``. The workload's dependencies are read from
    its running revision, and from the newer ones in ``revisions``.
    """
    busy = replica.workload.busy
    if busy is None or not busy.updates:
        return None
    name = replica.workload.name
    running = revisions[replica.deployment, replica.version]
    local_needs: set[str] = set()
    site_needs: set[str] = set()
    for revision in revisions.values():
        if revision.name == running.name and revision.version >= running.version:
            workloads = revision.workloads_by_name
            needs = dependencies.all_dependencies(workloads, name)
            chain = (workloads[each] for each in {name, *needs} & workloads.keys())
            local_needs.update(workloads if running.together else needs)
            site_needs.update(dependencies.needed_at_site(chain))
    return Guard(
        replica=replica,
        busy=busy,
        is_together=running.together,
        local_needs=_subjects(local_needs, running),
        site_needs=_subjects(site_needs, running),
    )


def _subjects(workloads: set[str], running: Deployment) -> frozenset[str]:
    """Return the subjects of the workloads' restarts, and of the first starts of the new ones."""
    new = workloads - running.workloads_by_name.keys()
    return frozenset((*workloads, *map(first_start_subject, new)))


def has_start_ended(status: ReplicaStatus) -> bool:
    """Return whether a replica's start-up is over: it works, has failed, or is not due to run."""
    is_parked = conditions.is_paused(status) or conditions.find(status, conditions.HARDWARE)
    has_failed = status.state in {"backing-off", "failed"}
    return bool(status.healthy or status.job or has_failed or is_parked)


def combine_answers(answers: Iterable[BusyAnswer]) -> BusyAnswer:
    """Combine the answers of a device's ``busy`` probes. The result is idle only if all are."""
    ordered = sorted(answers, key=lambda each: (not each.busy, -each.at_most, each.guard))
    first = ordered[0]
    idle = tuple(e for e in first.idle if all(e in other.idle for other in ordered))
    busy = sorted({question for each in ordered for question in each.busy})
    at_most = max(each.at_most for each in ordered)
    return BusyAnswer(first.guard, at_most, idle, tuple(busy[: QUESTIONS_MAX - len(idle)]))


def restart_hold(request: RestartRequest, answers: Mapping[str, BusyAnswer]) -> Blocker | None:
    """Return why a planned restart must wait for ``busy`` probes, or None if it may go ahead.

    ``answers`` has the combined answer of each device's probes, by device name. The restart waits
    if any device reports busy, or has not yet answered this request.
    """
    question = (request.reason, request.revision)
    for node, answer in sorted(answers.items()):
        if question in answer.busy:
            limit = format_exact_duration(answer.at_most)
            cause = f"{answer.guard} on {node} is busy, for at most {limit}"
            if request.reason == "secret":
                reason = f"{cause}; `edgectl secret set --now` does not wait"
            else:
                advice = "`edgectl deploy --now` does not wait"
                reason = f"revision {request.revision} waits while {cause}; {advice}"
            return Blocker(conditions.BUSY_HOLD, "blocks update", reason)
    return None if all(question in each.idle for each in answers.values()) else PROBE_HOLD


def request_key(deployment: str, subject: str) -> str:
    """Return the gossip key of a device's requests to restart a workload.

    The entry survives a restart of the daemon.
    """
    return f"{DEFERRED_KEY_PREFIX}restart:{replica_hash(f'{deployment}/{subject}'):x}"


def answer_key(deployment: str, subject: str) -> str:
    """Return the gossip key of a device's ``busy`` answers about a workload.

    The entry exists even while no restart is requested.
    """
    return f"{DEFERRED_KEY_PREFIX}busy:{replica_hash(f'{deployment}/{subject}'):x}"
