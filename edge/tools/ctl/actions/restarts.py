"""Restarts many replicas: independent workloads in parallel, and each one's replicas in turn."""

from collections import deque
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from threading import Event

from edge.api.nodes import ReplicaRow
from edge.errors import EdgeError
from edge.model import conditions
from edge.runs import dependencies
from edge.tools.ctl.actions import replicas
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import call_client
from edge.util.text_utils import join_truncated, without_advice

type ReplicaQueue = deque[ReplicaRow]
"""The replicas of one workload that have yet to restart."""


def restart_replicas(
    fleet: Fleet, rows: Sequence[ReplicaRow], *, recreate: bool, parallel: int
) -> None:
    """Restart replicas, and stop at one that fails. Skip offline devices, and raise at the end."""
    offline = {each.name for each in fleet.snapshot.nodes() if not each.reporting}
    if all(row.node in offline for row in rows):  # the hub may only lack their reports, so try
        offline.clear()
    restart = _Restart(fleet, offline, recreate=recreate)
    for stage in _plan_stages(fleet, rows):
        restart.run_stage(stage, parallel)
    if restart.unreachable and len(rows) == 1:
        raise restart.unreachable
    if restart.skipped:
        skipped = [row for row in rows if row in restart.skipped]
        raise CommandExit(ExitCode.UNREACHABLE, _describe_skipped(skipped, restart.attempted))


def _describe_skipped(skipped: Sequence[ReplicaRow], attempted: Sequence[ReplicaRow]) -> str:
    parts = []
    if slots := join_truncated(row.slot for row in skipped if row in attempted):
        parts.append(f"cannot confirm that {slots} restarted")
    if slots := join_truncated(row.slot for row in skipped if row not in attempted):
        parts.append(f"did not restart {slots}")
    devices = join_truncated(sorted({row.node for row in skipped}))
    return f"{'; '.join(parts)}; offline: {devices}; name those replicas once they are back"


def _plan_stages(fleet: Fleet, rows: Iterable[ReplicaRow]) -> list[list[ReplicaQueue]]:
    """Return the stages of a restart in order. The workloads of a stage may restart together.

    A workload has more dependencies than any that it needs, so its stage is a later one.
    """
    queues: dict[str, ReplicaQueue] = {}
    for row in rows:
        queues.setdefault(row.full_workload_name, deque()).append(row)
    if len(queues) == 1:
        return [list(queues.values())]
    stages: dict[tuple[int, bool, str], list[ReplicaQueue]] = {}
    for name, queue in queues.items():
        workloads = replicas.deployed_workloads(fleet, queue[0])
        workload = workloads.get(queue[0].workload)
        # The wait for a leader's copies uses `Fleet.hub`, which threads cannot share.
        has_copies = any(conditions.find(each, conditions.ROLE) for each in queue)
        key = (
            dependencies.count_dependencies(workloads, queue[0].workload),
            bool(workload and workload.network_from),  # its owner's restart recreates it
            name if has_copies or workload is None else "",
        )
        stages.setdefault(key, []).append(queue)
    return [stages[key] for key in sorted(stages)]


class _Restart:
    """The progress of one command."""

    def __init__(self, fleet: Fleet, offline: set[str], *, recreate: bool) -> None:
        self.skipped: list[ReplicaRow] = []
        self.attempted: list[ReplicaRow] = []
        """The replicas whose first attempt has failed. They may have restarted all the same."""
        self.unreachable: call_client.DeviceUnreachable | None = None
        self._fleet = fleet
        self._offline = offline
        self._recreate = recreate

    def run_stage(self, queues: list[ReplicaQueue], parallel: int) -> None:
        """Restart all replicas of a stage; raise at one that fails while no other restarts.

        A replica may need another workload without declaring it, and fail only because both
        restart at once. It therefore gets a second attempt alone.
        """
        while queues := [each for each in queues if each]:
            if parallel == 1 or len(queues) == 1:
                self._restart_next(queues[0])
                continue
            for failed in self._run_until_failure(queues, parallel):
                self._restart_next(failed)

    def _run_until_failure(self, queues: list[ReplicaQueue], parallel: int) -> list[ReplicaQueue]:
        """Work on the queues in parallel, and return those whose first replica has failed."""
        # Threads must not prompt for a passphrase or fetch device keys from the hub.
        _ = self._fleet.operator_key
        for node in sorted({row.node for queue in queues for row in queue} - self._offline):
            call_client.verify_enrolment(self._fleet, node)
        halted = Event()
        pool = ThreadPoolExecutor(parallel, "restart")
        try:
            futures = [pool.submit(self._drain_queue, each, halted) for each in queues]
            return [queue for queue, e in zip(queues, futures, strict=True) if not e.result()]
        except KeyboardInterrupt as interrupt:
            interrupt.add_note("some replicas may still restart; see `edgectl ps`")
            raise
        finally:
            halted.set()
            pool.shutdown(wait=False)

    def _drain_queue(self, queue: ReplicaQueue, halted: Event) -> bool:
        """Restart a queue's replicas until any replica fails; return False if one of these does."""
        try:
            while queue and not halted.is_set():
                self._restart_next(queue)
        except EdgeError as error:
            halted.set()
            self.attempted.append(queue[0])
            problem = without_advice(str(error))
            self._fleet.ui.print_message(f"warning: {queue[0].slot} needs another try: {problem}")
            return False
        return True

    def _restart_next(self, queue: ReplicaQueue) -> None:
        """Restart or skip a queue's first replica. It stays in the queue if it fails."""
        row = queue[0]
        if row.node in self._offline:
            self.skipped.append(row)
        else:
            try:
                replicas.submit_restart(self._fleet, row, recreate=self._recreate)
            except call_client.DeviceUnreachable as error:  # the hub notices a power cut late
                self._offline.add(row.node)
                self.skipped.append(row)
                self.unreachable = error
        queue.popleft()
