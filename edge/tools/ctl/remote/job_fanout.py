"""Runs a job at each of its replicas, a limited number at a time."""

import threading
from collections import deque
from contextlib import suppress

from msgspec.structs import replace

from edge import names
from edge.errors import EdgeError
from edge.model import conditions
from edge.remote import exec_stream
from edge.remote.bodies import RunJobRequest
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import call_client, job_results, targets
from edge.tools.ctl.remote.job_results import ReplicaRun
from edge.tools.ctl.remote.stream import DeviceStream
from edge.util.text_utils import join_truncated, to_single_line

OUTPUT_TAIL_BYTES = 4096


def find_runs(fleet: Fleet, job: str) -> list[ReplicaRun]:
    """Return a run for each replica of a job. Those that cannot start have a reason."""
    rows = call_client.candidate_replicas(fleet, job)
    named = targets.matching_workload_replicas(rows, job)[0]
    full_name = named.full_workload_name
    if job in {named.slot, names.replica_of(named.slot)}:
        raise CommandExit(ExitCode.USAGE, f"cannot use --all with one replica: name {full_name}")
    fleet.require_remote_calls()
    if not any(each.job for each in rows if each.full_workload_name == full_name):
        _require_job(fleet, full_name)
    runs = job_results.plan_runs(each for each in rows if each.full_workload_name == full_name)
    deployment = fleet.snapshot.newest_revision(named.deployment)
    if deployment and (workload := deployment.workloads_by_name.get(named.workload)):
        for run in job_results.offline_runs(deployment.name, workload, fleet.snapshot.nodes()):
            runs.setdefault(run.slot, run)
    stopped = {e.slot for e in rows if e.slot in runs and conditions.is_stopped(e)}
    if stopped and len(stopped) < len(runs):
        fleet.ui.print_message(f"skipping stopped replicas: {join_truncated(sorted(stopped))}")
        runs = {slot: run for slot, run in runs.items() if slot not in stopped}
    # Threads must not prompt for a passphrase or fetch device keys from the hub.
    _ = fleet.operator_key
    fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES)
    return [_verify_device(fleet, runs[slot]) for slot in sorted(runs, key=names.slot_order)]


def _require_job(fleet: Fleet, name: str) -> None:
    deployment = fleet.snapshot.require_deployment(names.deployment_of(name))
    if not all(each.run for each in targets.matching_workloads(deployment, name)):
        raise EdgeError(f"cannot run {name}: it is a service, not a job")


def _verify_device(fleet: Fleet, run: ReplicaRun) -> ReplicaRun:
    try:
        if run.node:
            call_client.verify_enrolment(fleet, run.node)
    except EdgeError as error:
        return replace(run, reason=str(error))
    return run


class JobFanout:
    """Performs the runs. `results` is up to date at all times, so also after Ctrl-C."""

    def __init__(self, fleet: Fleet, runs: list[ReplicaRun], payload: bytes | None) -> None:
        self.results = {each.slot: each for each in runs}
        self._fleet = fleet
        self._payload = payload
        self._queue = deque(each for each in runs if not each.reason)

    def run_all(self, parallel: int) -> None:
        """Return when all runs have ended. After an interruption, no further run starts."""
        # Unlike a pool's threads, daemon threads do not delay the exit until the jobs end.
        threads = [threading.Thread(target=self._work, daemon=True) for _ in range(parallel)]
        try:
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
        finally:
            self._queue.clear()

    def _work(self) -> None:
        while run := self._next_run():
            self.results[run.slot] = replace(run, outcome="unknown")
            self.results[run.slot] = self._call(run)

    def _next_run(self) -> ReplicaRun | None:
        with suppress(IndexError):
            return self._queue.popleft()
        return None

    def _call(self, run: ReplicaRun) -> ReplicaRun:
        body = RunJobRequest(slot=run.slot, has_message=self._payload is not None)
        try:
            stream = call_client.open_call(self._fleet, run.node, "run", body)
        except CommandExit as error:
            return replace(run, reason=str(error))
        except EdgeError as error:  # the request may have arrived although its response did not
            return replace(run, outcome="unknown", reason=str(error))
        with stream:
            return _follow_run(stream, run, self._payload)


def _follow_run(stream: DeviceStream, run: ReplicaRun, payload: bytes | None) -> ReplicaRun:
    """Read the run's name, its output and its exit code, which a device sends in this order."""
    tail = b""
    problem = "the device sent no exit code"
    try:
        if payload is not None:
            stream.send(payload)
            stream.send_eof()
        while (piece := stream.take()) is not None:
            if piece[:1] == exec_stream.EXIT:
                run = replace(run, code=exec_stream.decode_exit_code(piece[1:]))
            elif run.run:
                tail = (tail + piece[1:])[-OUTPUT_TAIL_BYTES:]
            else:
                run = replace(run, run=piece[1:].decode(errors="replace").strip())
    except EdgeError as error:
        problem = str(error)
    run = replace(run, output=tail.decode(errors="replace"))
    if run.code is None:
        is_refused = stream.was_refused and not run.run
        return replace(run, outcome="not-started" if is_refused else "unknown", reason=problem)
    if run.code:
        # The job's last line, and the device's description of the failure.
        reason = "; ".join(map(to_single_line, run.output.splitlines()[-2:]))
        return replace(run, outcome="failed", reason=reason)
    return replace(run, outcome="done")
