"""`edgectl upgrade --bridge`: installs a system on images of Tutti 0.2.0, which have no updater.

The release travels through the hub as a copy into a volume, in parts so that it can resume. Only
the device's own answer to a signed call counts as success.
"""

import tarfile
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct, field

from edge import manifest
from edge.api.nodes import NodeRow
from edge.ctl.compose.selection import DEFAULT_COMPOSE_OPTIONS
from edge.ctl.deploy import pipeline, submission
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output import progress_bar
from edge.ctl.output.exits import CommandExit, ExitCode, exit_code_for
from edge.ctl.remote import call_client
from edge.ctl.upgrade.older_releases import bridge_jobs
from edge.ctl.upgrade.older_releases.bridge_jobs import VOLUME, DeviceStatus
from edge.ctl.waiting import loop, watch
from edge.ctl.waiting.operation import Precondition
from edge.errors import EdgeError
from edge.remote import exec_stream
from edge.remote.bodies import CopyVolumeRequest, RunJobRequest, VolumeRequest
from edge.rollout import waves
from edge.rollout.shapes import Limit
from edge.upgrades.older_releases.bridge import BridgeOrder
from edge.upgrades.releases import release_id
from edge.upgrades.states import UpgradeState
from edge.util.text_utils import sanitise_output
from edge.util.units import MIB

DEPLOYMENT = "tutti-bridge"
RESUME_HINT = "run the command again to resume"
PART_BYTES = 32 * MIB
UPLOAD_ATTEMPTS = 5
POLL_INTERVAL = 15.0
JOB_TIMEOUT = 600.0
"""Seconds for a device to pull the jobs' image, or to answer again after a network break."""
INSTALL_TIMEOUT = 1800.0
"""Seconds for a slow card to write a slot, and for the reboots around a trial."""


def next_batch(devices: Sequence[NodeRow], size: int) -> list[NodeRow]:
    """Return up to ``size`` devices that may reboot together: at most one from each site."""
    by_site: dict[str, NodeRow] = {}
    for device in devices:
        by_site.setdefault(device.site, device)
    return [*by_site.values()][:size]


def remove_jobs(fleet: Fleet, nodes: Collection[str]) -> None:
    """Delete the deployment, and its volume on the devices ``nodes``."""
    fleet.snapshot.refresh()
    if fleet.snapshot.deployment(DEPLOYMENT) is None:
        return
    tombstone = fleet.build_deployment_tombstone(DEPLOYMENT)
    fleet.submit(tombstone)
    with suppress(EdgeError):
        watch.wait_for_deletion(fleet.hub, DEPLOYMENT, tombstone.version, JOB_TIMEOUT)
    volume = VolumeRequest(deployment=DEPLOYMENT, volume=VOLUME)
    for node in nodes:
        try:
            with call_client.open_call(fleet, node, "volume-remove", volume) as stream:
                stream.wait_for_end()
        except EdgeError as error:
            fleet.ui.print_message(f"warning: {volume.title}@{node} remains: {error}")


class Bridge(Struct, kw_only=True):
    """One run of the bridge; ``files`` are the release's blobs by name."""

    fleet: Fleet
    order: BridgeOrder
    files: Mapping[str, Path]
    revision: int = 0
    visited: list[str] = field(default_factory=list)
    committed: list[str] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)

    def run(self, devices: Sequence[NodeRow], image: str, limit: Limit) -> None:
        """Bridge one device first, and then batches within ``limit``; raise after a failure."""
        self._deploy(image, {each.site for each in devices})
        size = max(1, waves.allowed(limit, len(devices)))
        while devices and not self.failures:
            batch = next_batch(devices, size if self.committed else 1)
            devices = [each for each in devices if each not in batch]
            for node in [e.name for e in batch if not self.failures and self._start(e.name)]:
                self._await_result(node)
        remove_jobs(self.fleet, self.visited)  # an interrupted run leaves them, and can resume
        if self.failures:
            problem = f"{'; '.join(self.failures)}; no further device was started"
            raise CommandExit(ExitCode.ROLLOUT_FAILED, problem)

    def _deploy(self, image: str, sites: Collection[str]) -> None:
        text = bridge_jobs.render_manifest(DEPLOYMENT, self.order, image, sites)
        parsed = manifest.parse(text, file="--bridge-image")
        self.fleet.snapshot.refresh()  # building the release takes minutes
        draft = pipeline.prepare_from_manifest(self.fleet, parsed, DEFAULT_COMPOSE_OPTIONS)
        submission.check_schedulable(draft, allow_unplaced=False)
        submission.sign_and_submit_deploy(self.fleet, draft)
        self.revision = draft.deployment.version

    def _start(self, node: str) -> bool:
        """Start the installation, unless it has begun; return whether there is one to await."""
        status = self._settled_status(node, JOB_TIMEOUT, may_be_switching=True)
        self.visited.append(node)
        if status.system == "none":
            self.fleet.ui.print_message(
                f"{node}: skipped, as it does not run an image; use apt there"
            )
        elif status.system == "old" and not status.is_switching:
            for key in status.lost_options(self.order):
                self.fleet.ui.print_message(
                    f"warning: {node} loses its {key}, which the file lacks"
                )
            if problem := self._install(node, status):
                self.failures.append(f"cannot install on {node}: {problem}")
                return False
            self.fleet.ui.print_message(f"{node}: installing; it will reboot into the new system")
        return status.system != "none"

    def _install(self, node: str, status: DeviceStatus) -> str:
        """Return the device's error, such as a full disk; raise if the upload keeps breaking."""
        for attempts_left in reversed(range(UPLOAD_ATTEMPTS)):
            try:
                self._upload(node, status.paths)
                break
            except EdgeError as error:
                if isinstance(error, CommandExit) and error.code == ExitCode.FAILURE:
                    return str(error)
                if not attempts_left:
                    raise CommandExit(exit_code_for(error), f"{error}; {RESUME_HINT}") from error
            status = self._settled_status(node, JOB_TIMEOUT, may_be_switching=True)
        with suppress(EdgeError):  # the job goes on if the call breaks, and is never called twice
            code, output = self._run_job(node, "install")
            return " ".join(output.split()) if code else ""
        return ""

    def _upload(self, node: str, present: Collection[str]) -> None:
        prefix = bridge_jobs.part_prefix(self.order)
        blobs = self.order.release.blobs
        parts = [(e, start) for e in blobs for start in range(0, e.size, PART_BYTES)]
        request = CopyVolumeRequest(deployment=DEPLOYMENT, volume=VOLUME, path="/")
        with progress_bar.show_progress(node) as report:
            for number, (blob, start) in enumerate(parts):
                report(f"{node}: uploading", number / len(parts))
                member = tarfile.TarInfo(f"{prefix}.{blob.name}.{start:012}")
                member.size = min(PART_BYTES, blob.size - start)
                if f"/mnt/{member.name}" in present:
                    continue
                with self.files[blob.name].open("rb") as file:
                    file.seek(start)
                    content = member.tobuf() + file.read(member.size)
                with call_client.open_call(self.fleet, node, "volume-in", request) as stream:
                    stream.take()
                    stream.send(content + bytes(-len(content) % 512 + 1024))  # ends the tar
                    stream.send_eof()
                    stream.wait_for_end()

    def _await_result(self, node: str) -> None:
        timeout = INSTALL_TIMEOUT + 3 * self.order.deadline  # a system that hangs has two attempts
        status = self._settled_status(node, timeout, may_be_switching=False)
        if status.system != "new":
            for line in status.log:
                self.fleet.ui.print_message(f"  {sanitise_output(line)}")
            self.failures.append(f"{node} is still on its old system: {status.failure}")
        elif status.record.candidate != release_id(self.order.release):
            self.failures.append(f"{node} has committed the release of an earlier run")
        else:
            self.fleet.ui.print_message(f"{node}: committed")
            self.committed.append(node)

    def _settled_status(self, node: str, timeout: float, *, may_be_switching: bool) -> DeviceStatus:
        answer: Precondition[DeviceStatus | str] = Precondition(
            name=node,
            obstacle=lambda status: status if isinstance(status, str) else "",
            max_interval=POLL_INTERVAL,
        )
        poller: loop.Poller[DeviceStatus | str] = loop.periodic(
            lambda: self._query(node, may_be_switching=may_be_switching)
        )
        status = loop.wait(answer, poller, timeout)
        assert isinstance(status, DeviceStatus)  # noqa: S101 - text is an obstacle
        return status

    def _query(self, node: str, *, may_be_switching: bool) -> DeviceStatus | str:
        """Return the device's settled status, or why it has none yet."""
        try:
            row = next((e for e in self.fleet.hub.nodes() if e.name == node), None)
            if row is None or not row.reporting:
                return "it is offline"
            is_busy = is_on_trial(row) and not may_be_switching
            if not (is_busy or self._is_installing(node)):
                status = bridge_jobs.parse_status(self._run_job(node, "status")[1])
                if may_be_switching or not status.is_switching:
                    return status
        except EdgeError as error:
            return str(error) or "it does not answer"
        return "it has not finished"

    def _is_installing(self, node: str) -> bool:
        rows = self.fleet.hub.replicas(DEPLOYMENT)
        return any((e.node, e.workload, e.state) == (node, "install", "running") for e in rows)

    def _run_job(self, node: str, workload: str) -> tuple[int, str]:
        """Return a job's exit code and output; raise if the device lacks this revision."""
        rows = self.fleet.hub.replicas(DEPLOYMENT)
        row = next((e for e in rows if (e.node, e.workload) == (node, workload)), None)
        if row is None or row.revision != self.revision:
            problem = f"{node} has not received the job {workload}; see `edgectl ps {DEPLOYMENT}`"
            raise CommandExit(ExitCode.FAILURE, problem)
        output = b""
        errors = b""
        code = 1
        with call_client.open_call(self.fleet, node, "run", RunJobRequest(slot=row.slot)) as stream:
            while (piece := stream.take()) is not None:
                if piece[:1] == exec_stream.EXIT:
                    code = exec_stream.decode_exit_code(piece[1:])
                elif piece[:1] == exec_stream.STDOUT:
                    output += piece[1:]
                elif piece[:1] == exec_stream.STDERR:
                    errors += piece[1:]
        return code, (output + errors if code else output).decode(errors="replace")


def is_on_trial(device: NodeRow) -> bool:
    """Return whether a device reports that it runs a release on trial."""
    return device.upgrade is not None and device.upgrade.state == UpgradeState.VERIFYING
