"""Supplies the operations on deployments and replicas with the hub's rows, and draws rollouts."""

import time
from collections.abc import Callable, Collection, Sequence

from edge.api.deployments import Status
from edge.documents import SiteStop
from edge.errors import RequestError
from edge.status.rollout_status import describe_switches
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.hub.api import HubClient
from edge.tools.ctl.hub.rollout_views import RolloutView
from edge.tools.ctl.output import live
from edge.tools.ctl.output.exits import CommandExit, ExitCode, exit_code_for
from edge.tools.ctl.rollout import outcome, rollout_text
from edge.tools.ctl.rollout.brief_log import BriefLog
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.deploy import Deletion, DeploymentRows, RevisionStep, Update
from edge.tools.ctl.waiting.loop import Poller
from edge.tools.ctl.waiting.moves import FleetRows
from edge.tools.ctl.waiting.operation import Operation, Progress, Steps
lazy from edge.tools.ctl.volumes import failed_update
lazy from edge.tools.ctl.waiting import data_report
lazy from edge.tools.ctl.waiting.site_stops import StartReceived

LONG_WAIT_HINT = (
    "note: this wait can be long; --timeout limits it, and Ctrl-C is safe: the rollout continues"
)


def wait_for_revision(
    fleet: Fleet,
    steps: Sequence[RevisionStep],
    timeout: float | None,
    on_change: Callable[[RolloutView], None] = lambda _: None,
    *,
    is_verbose: bool = False,
) -> Status:
    """Wait for each step, and print what an update's outcome means for the volumes."""
    watch = _RevisionWatch(fleet, steps, on_change, is_verbose=is_verbose)
    watch.is_hint_due = timeout is None
    poller = Poller(
        watch.fetch, is_redrawn=watch.screen.redraws_in_place, notify=fleet.ui.print_message
    )
    try:
        return loop.wait(watch.steps, poller, timeout, watch.show, watch.last_seen).status
    except CommandExit as error:
        step = next(iter(watch.steps.remaining), None)
        if isinstance(step, Update) and error.code in {ExitCode.ROLLOUT_FAILED, ExitCode.TIMED_OUT}:
            _report_data(fleet, step, has_timed_out=error.code == ExitCode.TIMED_OUT)
        raise


def _report_data(fleet: Fleet, update: Update, *, has_timed_out: bool) -> None:
    if update.deployment.version > 1 and update.may_have_done_harm(has_timed_out=has_timed_out):
        for line in data_report.describe_failure(
            fleet, update.deployment, may_wait=True, was_healthy=update.was_healthy
        ):
            fleet.ui.print_message(line)


class _RevisionWatch:
    """The input and output of one wait for a revision."""

    def __init__(
        self,
        fleet: Fleet,
        steps: Sequence[RevisionStep],
        on_change: Callable[[RolloutView], None],
        *,
        is_verbose: bool,
    ) -> None:
        self.steps: Steps[DeploymentRows] = Steps(remaining=[*steps])
        self.deployment = steps[0].deployment
        self.screen = live.create_progress_view(fleet.ui)
        self.is_hint_due = False
        self._notify = fleet.ui.print_message
        self._hub = fleet.hub
        self._on_change = on_change
        self._is_verbose = is_verbose
        self._brief_log = BriefLog()
        self._began_at = time.monotonic()
        self._log = live.PlainTextProgressView(self._notify)
        self._update = next((each for each in steps if isinstance(each, Update)), None)
        self._omits_held_sites = self._update is not None  # new secret values do reach them
        self._shown: RolloutView | None = None
        self._logged: set[str] = set()
        self._status: Status | None = None

    @property
    def is_updating(self) -> bool:
        return bool(self.steps.remaining) and self.steps.remaining[0] is self._update

    def fetch(self, etag: str, wait: float) -> tuple[DeploymentRows | None, str]:
        rows, etag = self._fetch_rows(etag, wait)
        if rows and rows.status.held_sites and self._omits_held_sites:
            rows = DeploymentRows(sites.without_held_sites(rows.status), rows.rollout)
        return rows, etag

    def _fetch_rows(self, etag: str, wait: float) -> tuple[DeploymentRows | None, str]:
        name = self.deployment.name
        if self.deployment.has_default_rollout and self.is_updating:
            return self._fetch_default_rollout(etag, wait)
        if not (self._update and self._update.is_staged and self.is_updating):
            status, etag = self._hub.status(name, etag, wait)
            return (DeploymentRows(status) if status else None), etag
        rollout, etag = self._hub.get_rollout_status(name, etag, wait)
        if rollout is None:
            return None, etag
        # The status is large, and matters only once the rollout has finished.
        has_ended = rollout.phase in {"done", "promotable"} or rollout.awaits_only_sites
        status = self._hub.status(name)[0] if has_ended else None
        return DeploymentRows(status or Status(name=name, version=0), rollout), etag

    def _fetch_default_rollout(self, etag: str, wait: float) -> tuple[DeploymentRows | None, str]:
        """Fetch the status, and the hub's rollout too if that may be halted or baking."""
        name = self.deployment.name
        update, etag = self._hub.status(name, etag, wait)
        status = self._status = update or self._status
        if status is None:
            return None, etag
        is_held_back = any(0 < row.wanted < status.version for row in status.replicas)
        is_needed = status.failures or is_held_back or self.deployment.unchecked_services
        rollout = self._hub.get_rollout_status(name)[0] if is_needed else None
        return DeploymentRows(status, rollout), etag

    def show(self, rows: DeploymentRows, progress: Progress) -> None:
        if self._update and (view := self._update.view):
            has_ended = progress.state != "running" or not self.is_updating
            is_long = self._update.awaits_opening or self._update.awaits_only_offline_devices
            if self.is_hint_due and is_long:
                self.is_hint_due = False
                if self.screen.redraws_in_place:  # or the next frame would overwrite the hint
                    self.screen.show((), ())
                self._notify(LONG_WAIT_HINT)
            self._draw(view, has_ended=has_ended)
            if view != self._shown:
                self._on_change(self._hub.decrypt_rollout_logs(view))
                self._shown = view
            if has_ended and outcome.failed_replicas(view):
                decrypted = self._hub.decrypt_rollout_logs(view)
                for line in rollout_text.format_failures(decrypted, progress.summary):
                    self._notify(f"  {line}")
            if not self.is_updating:
                tracker = self._update.tracker
                self._update = None
                if tracker is None or tracker.is_new:
                    self._warn_of_lagging_copies(rows.status)
        if not self.is_updating:
            self._log.show((), progress.lines)

    def _draw(self, view: RolloutView, *, has_ended: bool) -> None:
        frame: Sequence[str] = ()
        is_replaced_by_result = has_ended and not self._is_verbose
        if self.screen.redraws_in_place and not is_replaced_by_result:
            frame = rollout_text.live_view_lines(view, time.time())
        lines: Sequence[str] = ()
        if self._is_verbose:
            lines = rollout_text.progress_log_lines(view)
        elif not has_ended:
            lines = self._brief_log.current_lines(view, time.monotonic() - self._began_at)
        self.screen.show(frame, lines)
        if not self.screen.redraws_in_place:
            self._logged.update(lines)

    def last_seen(self, progress: Progress) -> Sequence[str]:
        view = self._update.view if self._update and self.is_updating else None
        if view and describe_switches(view.switches):
            return ()  # the advice has them
        if view is None or view.phase in outcome.FINISHED_PHASES:
            return progress.lines
        return rollout_text.timeout_lines(view, self._logged)

    def _warn_of_lagging_copies(self, status: Status) -> None:
        if self.deployment.version > 1 and any(e.replication for e in self.deployment.workloads):
            # The plan has already warned that a site of one device has no copy.
            nodes = failed_update.expecting_points(self._hub.nodes())
            for line in failed_update.lag_warnings(self.deployment, nodes):
                self._notify(line)
            for line in failed_update.first_sync_warnings(self.deployment, nodes, status.replicas):
                self._notify(line)


def wait_for_receipt(
    hub: HubClient, order: SiteStop, workloads: Collection[str], timeout: float | None
) -> float | None:
    """Wait until the devices of these workloads have an order that starts or scales them.

    Returns the seconds of ``timeout`` that remain for the next wait, or None if it is None.
    """
    began_at = time.monotonic()
    received = StartReceived(start=order, workloads=workloads)
    poller = loop.periodic(lambda: FleetRows(nodes=hub.nodes(), replicas=hub.replicas(order.name)))
    loop.wait(received, poller, timeout)
    return timeout and max(min(timeout, 1.0), timeout - round(time.monotonic() - began_at))


def wait_for_deletion(hub: HubClient, name: str, version: int, timeout: float) -> None:
    def fetch(etag: str, wait: float) -> tuple[Status | None, str]:
        try:
            return hub.status(name, etag, wait)
        except RequestError as error:
            if exit_code_for(error) != ExitCode.NOT_FOUND:
                raise
            return Status(name=name, version=version, deleted=True), ""

    loop.wait(Deletion(name=name, version=version), Poller(fetch), timeout)


def wait_for_move(hub: HubClient, move: Operation[FleetRows], timeout: float | None) -> None:
    # In this order, a replica is never seen on its target before its move is seen.
    poller = loop.periodic(lambda: FleetRows(replicas=hub.replicas(), nodes=hub.nodes()))
    loop.wait(move, poller, timeout)
