"""The rules for the success of the commands that change a deployment."""

import math
from collections.abc import Collection, Iterator

from msgspec import Struct, field
from msgspec.structs import replace

from edge.api.deployments import Status
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.model import Workload, conditions, switches
from edge.names import Slot, matches_site, workload_of
from edge.placement import slot_kinds
from edge.restarts import secret_rotation
from edge.status import leadership, rollout_status, rotation_status
from edge.tools.ctl.fleet import device_rows
from edge.tools.ctl.hub.rollout_views import RolloutView
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.ctl.rollout import all_at_once, drain_status, offline_jobs, outcome, rollout_text
from edge.tools.ctl.waiting import stability
from edge.tools.ctl.waiting.operation import DEFAULT_TIMEOUT, Operation, Progress
from edge.tools.ctl.waiting.sick_devices import SickDeviceWait
from edge.tools.ctl.waiting.stability import StabilityTracker
from edge.util.text_utils import join_truncated

SETTLE_POLL_INTERVAL = 0.25  # seconds, while the outcome depends on the time
RECONNECT_GRACE = 60.0  # seconds for devices to reconnect to a hub that was unavailable
ROLLBACK_POLL_INTERVAL = 1.0  # seconds, while the hub decides on a failure or rolls it back
OUTAGE_WAIT = 90.0  # seconds for a site to get a leader after a rollout; a boot takes 62
HALTED_PHASES = rollout_status.ROLLBACK_PHASES | {"paused"}
UNSTARTED_STATES = frozenset({"", "waiting", "pulling", "stopping"})
SITE_DELAYS = conditions.DELAY_HOLDS | {switches.TURN}  # a closed window is a wait for the turn
OFFLINE_HINT = (
    "note: if a site has no uplink, `edgectl bundle export` writes its updates to a drive"
)


class DeploymentRows(Struct, frozen=True):
    """The hub's view of one deployment."""

    status: Status
    rollout: RolloutView | None = None
    """Needed only while a rollout in waves is awaited, or a default rollout may have failed."""


class RevisionStep(Operation[DeploymentRows], kw_only=True):
    """One thing that must hold for a signed revision."""

    deployment: Deployment

    @property
    def subject(self) -> str:
        return f"revision {self.deployment.version} of {self.deployment.name}"

    def start_timeout(self, names: Collection[str]) -> float:
        """Return the default timeout with time for these workloads to start one after another."""
        checks = (e.health for e in self.deployment.workloads if e.health and e.name in names)
        return DEFAULT_TIMEOUT + sum(each.start_period for each in checks)

    def _superseded_by(self, version: int) -> Progress:
        cause = f"revision {version} was deployed meanwhile"
        return Progress("superseded", f"cannot finish {self.subject}: {cause}")


class Update(RevisionStep, kw_only=True):
    """The revision is healthy on all online devices, or ready to promote."""

    tracker: StabilityTracker | None = None
    """None for `rollout watch`, which follows the rollout without further checks."""
    view: RolloutView | None = None
    """The rollout as last seen."""
    allow_unplaced: bool = False
    moved_slot: str = ""
    """The replica that the revision only moves, if any. Sick devices elsewhere do not count."""
    switched: Collection[tuple[str, str]] = ()
    """The workloads that layout switches start, each after its site. All of these must work."""
    was_healthy: bool = False
    """Whether all services were seen to work before the revision reached any of them."""
    _sick_wait: SickDeviceWait = field(default_factory=SickDeviceWait)
    _started: frozenset[str] = frozenset()
    """The workloads that have been seen to run the revision, or to fail with it."""
    _outage_at: float = math.inf
    """Since when the result has waited for a site's leader."""

    def progress(self, rows: DeploymentRows, elapsed: float, /) -> Progress:
        view = self._derive_view(rows, elapsed)
        if view is None or view.version < self.deployment.version:
            return Progress("running")
        view = self._without_other_switches(view)
        view = replace(view, reason=rollout_status.describe_closed_wait(view) or view.reason)
        self.view = view
        self._record_starts(view, rows.status)
        match outcome.classify_rollout(view, self.deployment.version):
            case outcome.RolloutSuperseded():
                return self._superseded_by(view.version)
            case outcome.RolloutStalled() if self._has_lost_its_wave(view):
                return Progress("failed", f"cannot continue {self.subject}: {view.reason}")
            case outcome.RolloutFailed(problem=problem) | outcome.RolloutStalled(problem=problem):
                return Progress("failed", problem)
            case outcome.RolloutDone() | outcome.RolloutReadyToPromote() as result:
                notices = list(outcome.unverified_warnings(view))
                notices += _exclusivity_warnings(rows.status)
                notices += outcome.ignored_rule_warnings(view)
                notices += _fired_rule_warnings(self.deployment, rows.status)
                closed = {each.node for each in view.units if each.closed_until}
                if names := join_truncated(each for each in result.waiting if each not in closed):
                    notices.append(f"  offline devices will update after reconnecting: {names}")
                notices += (f"  {line}" for line in rollout_text.format_delays(view))
                notices += _held_site_notices(rows.status)
                if isinstance(result, outcome.RolloutDone) and result.remark:
                    notices.append(f"  {result.remark}")
                end = self._check_finished(view, rows.status, elapsed)
                return end if end.state == "running" else replace(end, notices=notices)
        return self._check_unfinished(view, rows.status, elapsed)

    def _without_other_switches(self, view: RolloutView) -> RolloutView:
        """Drop the layout switches of the sites that the revision does not concern."""
        sites = {e.site for e in view.units if e.slot == self.moved_slot}
        if not (view.switches and any(sites)):
            return view
        return replace(view, switches=tuple(each for each in view.switches if each.site in sites))

    def _leave_to_sites(self, view: RolloutView, status: Status) -> Progress:
        """Return the final result of a deploy whose remaining sites have delayed their update.

        They may wait for weeks, for an update window or a ``busy`` probe. So the command succeeds
        now and lists them, unless a replica is stuck.
        """
        if problem := outcome.stuck_replicas_problem(view):
            return Progress("failed", problem)
        unchanged = {e.slot for e in status.replicas if conditions.find(e, conditions.UNCHANGED)}
        changed = [each for each in view.units if each.slot not in unchanged]
        noun = "changed replicas" if unchanged else "replicas"
        passed = f"{sum(each.proved for each in changed)}/{len(changed)} {noun}"
        summary = f"{view.name}: revision {view.version} deployed to {passed}; the others follow"
        notices = [f"  {line}" for line in rollout_text.format_delays(view)]
        notices += _held_site_notices(status)
        notices += outcome.ignored_rule_warnings(view)
        notices += _fired_rule_warnings(self.deployment, status)
        return Progress("done", summary, notices=[*outcome.unverified_warnings(view), *notices])

    def _check_unfinished(self, view: RolloutView, status: Status, elapsed: float) -> Progress:
        is_left = view.awaits_only_sites and not rollout_status.replicas_awaiting_readings(view)
        is_left &= all(each.code in SITE_DELAYS for each in view.switches)
        if self.tracker and is_left and view.version == self.deployment.version:
            return self._await_leaders(status, elapsed) or self._leave_to_sites(view, status)
        if problem := self._sick_wait.find_problem(self.deployment, view, status, elapsed):
            if any(each.proved for each in view.units if each.slot == self.moved_slot):
                return Progress("done", notices=[f"warning: {problem}; see `edgectl doctor`"])
            summary = f"cannot finish {self.subject}: {problem}; see `edgectl doctor`"
            return Progress("failed", f"{summary}; {self.advice}", exit_code=ExitCode.TIMED_OUT)
        interval = self._sick_wait.time_left(elapsed)
        if view.phase in HALTED_PHASES or status.failures or self._is_first_device_baking(view):
            interval = ROLLBACK_POLL_INTERVAL if self.deployment.has_default_rollout else interval
        if self.tracker and self.tracker.is_timing:
            interval = SETTLE_POLL_INTERVAL
        return Progress(
            "running",
            lines=rollout_text.progress_log_lines(view),
            recheck_in=interval,
            is_active=any(map(_has_no_deadline, status.replicas))
            or any(each.code == conditions.BUSY_HOLD for each in view.switches),
        )

    def _record_starts(self, view: RolloutView, status: Status) -> None:
        self._started |= {
            workload_of(each.slot)
            for each in view.units
            if each.bad or (each.version == view.version and each.state not in UNSTARTED_STATES)
        }
        services = [row for row in status.replicas if row.job is None and row.state != "unknown"]
        if services and not self._started:
            signed_at = self.deployment.issued_at
            self.was_healthy |= all(
                e.healthy and not conditions.has_restarted_recently(e.restarts, e.since, signed_at)
                for e in services
            )

    def may_have_done_harm(self, *, has_timed_out: bool) -> bool:
        """Return whether the failed revision has run, and so may have changed data.

        After a mere timeout, one of its replicas must also have failed. One that is still
        starting, or a job that is still running, has not.
        """
        view = self.view
        if view is None:
            return False
        if view.phase in rollout_status.ROLLBACK_PHASES:
            return True
        updated = (each for each in view.units if each.online and each.version == view.version)
        has_failed = any(each.bad for each in view.units) or any(
            each.state in conditions.FAILING_STATES and not each.healthy for each in updated
        )
        return bool(self._started) and (has_failed or not has_timed_out)

    @property
    def awaits_opening(self) -> bool:
        """Return whether the rollout waits for a time of day.

        That is its update window, the opening of a site, or the ``hours`` in which an updated
        workload runs and so can be tested.
        """
        view = self.view
        if view and view.awaited_closed_units:
            return True
        if view is None or not self.is_staged:
            return False
        timed = {each.name for each in self.deployment.workloads if each.hours}
        untested = (e for e in view.units if e.version == view.version and not e.proved)
        is_closed = any(e.state == "ready" and workload_of(e.slot) in timed for e in untested)
        return view.phase == "waiting" or (view.phase == "rolling" and is_closed)

    @property
    def awaits_only_offline_devices(self) -> bool:
        view = self.view
        if view is None or view.phase != "rolling":
            return False
        pending = [e for e in view.units if e.node and e.wave <= view.wave and not e.proved]
        return bool(pending) and all(e.state == "unknown" or not e.online for e in pending)

    def _reconnect_time_left(self, view: RolloutView, elapsed: float) -> float:
        """Return how long offline devices may still be due to an outage of the hub."""
        has_offline = any(
            e.missing_need or (e.node and not (e.online or e.proved)) for e in view.units
        )
        if not has_offline:
            return 0.0
        return max(0.0, self.hub_missed_at + RECONNECT_GRACE - elapsed)

    def _has_lost_its_wave(self, view: RolloutView) -> bool:
        """Return whether resuming cannot help. The hub's reason then has the remedy."""
        has_other_cause = view.stranded or outcome.failed_replicas(view)
        return not has_other_cause and rollout_status.has_empty_wave(self.deployment, view)

    def _derive_view(self, rows: DeploymentRows, elapsed: float) -> RolloutView | None:
        if self.is_staged:
            return rows.rollout
        status = rows.status
        if (rollout := rows.rollout) and rollout.version == self.deployment.version:
            is_undecided = rollout.phase == "rolling" and outcome.failed_replicas(rollout)
            if (
                is_undecided
                or self._is_first_device_baking(rollout)
                or rollout.phase in HALTED_PHASES
            ):
                return rollout
        if self.tracker:
            return self.tracker.review(status, elapsed)
        return all_at_once.rollout_from_status(status, self.deployment.workloads)

    def _is_first_device_baking(self, rollout: RolloutView) -> bool:
        """Return whether a service without a health check has yet to stay up on any device."""
        passed = {workload_of(each.slot) for each in rollout.units if each.proved}
        untested = self.deployment.unchecked_services - passed
        updated = (e for e in rollout.units if e.version == rollout.version and e.healthy)
        is_baking = any(workload_of(e.slot) in untested and not e.unverified for e in updated)
        return is_baking and rollout.phase == "rolling"

    def _check_finished(self, view: RolloutView, status: Status, elapsed: float) -> Progress:
        if left := self._reconnect_time_left(view, elapsed):
            line = "the hub is back; waiting for devices to reconnect"
            return Progress("running", lines=[line], recheck_in=left)
        if self.is_staged:  # the bake time has checked the standbys
            if outage := self._await_switched(view) or self._await_leaders(status, elapsed):
                return outage
        elif waits := list(_election_waits(self.deployment, status)):
            return Progress("running", lines=waits)
        if self.tracker is None:
            return Progress("done", outcome.format_rollout_success(view))
        problem = outcome.stuck_replicas_problem(view)
        if self.tracker.is_compose and self.is_staged:
            problem = problem or stability.failing_replicas_problem(status)
        if self.is_staged:
            problem = problem or outcome.broken_replicas_problem(view)
        if not self.allow_unplaced:
            problem = problem or self._omitted_replicas_problem(view, status)
        if problem:
            return Progress("failed", problem)
        return Progress("done", outcome.format_rollout_success(view, f"{elapsed:.1f} s"))

    def _await_switched(self, view: RolloutView) -> Progress | None:
        """Wait for the new replicas of the switches, which a finished rollout may have left out."""
        new = (e for e in view.units if e.node and (e.site, workload_of(e.slot)) in self.switched)
        down = [e for e in new if e.bad or not (e.healthy or e.proved or e.unverified)]
        if not down:
            return None
        lines = [f"{e.slot} on {e.node} is {e.state or 'pending'}" for e in down]
        if any(each.bad for each in down):
            remedy = f"deploy a fix, or run `edgectl rollout undo {view.name}`"
            problem = f"it failed after a layout switch: {join_truncated(lines, separator='; ')}"
            return Progress("failed", f"cannot finish {self.subject}: {problem}; {remedy}")
        return Progress("running", lines=lines)

    def _await_leaders(self, status: Status, elapsed: float) -> Progress | None:
        """Wait, and then fail, while a site has no leader that can serve; else return None."""
        outages = {
            f"{row.full_workload_name} at {row.site}: {condition.values.get('problem', '')}"
            for row in status.replicas
            if (condition := conditions.find(row, conditions.NOT_READY, conditions.NO_SERVICE))
        }
        if not outages:
            self._outage_at = math.inf
            return None
        self._outage_at = min(self._outage_at, elapsed)
        if (left := self._outage_at + OUTAGE_WAIT - elapsed) > 0:
            return Progress("running", lines=sorted(outages), recheck_in=left, is_active=True)
        problem = f"{join_truncated(sorted(outages), separator='; ')}; see `edgectl doctor`"
        summary = f"{status.name} is deployed, but not healthy: {problem}"
        return Progress("failed", summary, exit_code=ExitCode.TIMED_OUT)

    def _omitted_replicas_problem(self, view: RolloutView, status: Status) -> str:
        """Describe the replicas that keep an old revision, because the new one has no device.

        The hub does not list them as unschedulable while they run, as on a drained device.
        """
        covered = {each.slot for each in view.units}
        omitted = [
            f"{row.replica} stays at revision {row.wanted} on {row.node}"
            for row in status.replicas
            if row.state != "unknown" and 0 < row.wanted < view.version and row.slot not in covered
            if any(_requires_replica(each, row) for each in self.deployment.workloads)
        ]
        why = f"{join_truncated(omitted)}; see `edgectl ps {status.name}`"
        return f"cannot schedule all of {status.name}: {why}" if omitted else ""

    @property
    def is_staged(self) -> bool:
        """Return whether the hub's rollout decides the result, and not the replicas' status."""
        return outcome.has_staged_rollout(self.deployment) and self.deployment.rollout is not None

    @property
    def advice(self) -> str:
        name = self.deployment.name
        if self.view and self.view.phase == "going-back":
            return f"it is being rolled back: `edgectl rollout watch {name}` resumes watching"
        if waits := rollout_status.describe_switches(self.view.switches if self.view else ()):
            return "; ".join((*waits, f"`edgectl rollout watch {name}` resumes watching"))
        commands = f"`edgectl ps {name}` shows its replicas"
        if self.is_staged:
            pause = f"`edgectl rollout pause {name}` pauses the rollout"
            commands = f"`edgectl rollout watch {name}` resumes watching, {pause}"
        units = self.view.units if self.view else ()
        has_offline = any(e.node and not (e.online or e.closed_until) for e in units)
        return f"it continues: {commands}" + (f"; {OFFLINE_HINT}" if has_offline else "")

    @property
    def default_timeout(self) -> float:
        """Leave the limit to the hub, which has a deadline until a rollout in waves is done."""
        view = self.view
        if view and view.awaited_closed_units:
            return math.inf
        ended = outcome.FINISHED_PHASES | rollout_status.ROLLED_BACK_PHASES
        is_done = view and (view.phase in ended or _awaits_only_operator(view))
        stages = 2 if self.deployment.has_default_rollout else 1  # the first device, then the rest
        timeout = stages * self.start_timeout(self._started)
        return math.inf if self.is_staged and not is_done else timeout


def _awaits_only_operator(view: RolloutView) -> bool:
    """Return whether all that is left of the open waves are switches that need an operator."""
    sites = {each.site for each in view.switches if each.code in rollout_status.SWITCH_REMEDIES}
    pending = (e for e in view.units if e.wave <= view.wave and e.online and not e.proved)
    return bool(sites) and all(each.site in sites or each.waits_for for each in pending)


def _has_no_deadline(row: ReplicaRow) -> bool:
    """Return whether a replica waits for something that can take any length of time.

    That is a restore from backup, or its ``busy`` probe while its device is online.
    """
    if row.state == "waiting" and conditions.is_restoring(row):
        return True
    return conditions.delay_code(row) == conditions.BUSY_HOLD and row.state != "unknown"


def _election_waits(deployment: Deployment, status: Status) -> Iterator[str]:
    """Yield a status line for each online site whose leader or standbys are not ready."""
    electing = {each.name for each in deployment.workloads if each.leader}
    replicas = (e for e in status.replicas if e.workload in electing)
    for group in leadership.group_by_site(e for e in replicas if not conditions.is_paused(e)):
        online = [row for row in group if row.state != "unknown"]
        state = leadership.read_leadership(group)
        subject = f"{state.workload} at {state.site}"
        if online and not state.is_ready:
            yield f"{subject}: {state.summary}"
        elif behind := [row.node for row in online if not leadership.is_current(row, state)]:
            yield f"{subject}: waiting for the standby on {join_truncated(behind)}"


def _held_site_notices(status: Status) -> Iterator[str]:
    held = (f"{site} (revision {number})" for site, number in status.held_sites.items())
    if names := join_truncated(held):
        yield f"  held sites were not updated: {names}"


def _exclusivity_warnings(status: Status) -> list[str]:
    return [
        f"warning: {row.replica} is {problem}"
        for row in status.replicas
        if (problem := conditions.find_value(row, conditions.NOT_EXCLUSIVE, "problem"))
    ]


def _fired_rule_warnings(deployment: Deployment, status: Status) -> Iterator[str]:
    """Warn of each alert rule that began to fire after its workload was updated."""
    fired: dict[str, dict[str, str]] = {}
    for row in (each for each in status.replicas if each.revision == deployment.version):
        for values in (e.values for e in row.conditions if e.kind == conditions.RULE_FIRED):
            name = f"{row.workload}/{values.get('rule')}"
            fired.setdefault(name, {})[row.node] = values.get("value", "")
    for name, values in sorted(fired.items()):
        devices = join_truncated(sorted(values))
        text = f"alert rule {name} began to fire after the update on {devices}"
        advice = f"`edgectl rollout undo {deployment.name}` returns to the previous revision"
        if not (deployment.rollout and name in deployment.rollout.fail_on):
            advice += f', and fail_on = ["{name}"] in [rollout] does that automatically'
        advice = f"; {advice}" if deployment.version > 1 else ""
        yield f"warning: {text}: {values[min(values)]}{advice}"


def _requires_replica(workload: Workload, row: ReplicaRow) -> bool:
    """Return whether a workload needs a replica, whatever the devices and the load."""
    if slot_kinds.is_per_device(workload) or slot_kinds.is_autoscaled_replica(workload, row.slot):
        return False
    is_at_site = not workload.every or matches_site(workload.sites, row.site)
    return is_at_site and slot_kinds.workload_has_replica(workload, row.slot)


class Scheduling(RevisionStep, kw_only=True):
    """Every replica has a device."""

    allow_unplaced: bool
    explained: Collection[str] = ()
    """The problems that the deploy's preview has shown, and that the error only refers to."""

    def progress(self, rows: DeploymentRows, _elapsed: float, /) -> Progress:
        status = rows.status
        waiting = [
            each
            for each in status.unplaced
            if offline_jobs.awaits_site(self.deployment, each.slot, each.reasons.values())
        ]
        closed = {row.slot for row in status.replicas if conditions.is_closed(row)}
        unplaced = [e for e in status.unplaced if e not in waiting and e.slot not in closed]
        if unplaced and not self.allow_unplaced:
            why = join_truncated([e.problem or e.slot for e in unplaced], separator="; ")
            why += f"; fix the cause, then check `edgectl ps {status.name}`"
            if all(each.problem in self.explained for each in unplaced):
                names = join_truncated(each.slot or each.workload for each in unplaced)
                why = f"no device for {names}; fix the cause shown above, or pass --allow-unplaced"
            return Progress("failed", f"cannot schedule all of {status.name}: {why}")
        runs_nowhere = status.unplaced and not any(e.node and e.wanted for e in status.replicas)
        notices = [OFFLINE_HINT] if runs_nowhere else []
        if names := join_truncated(each.slot for each in waiting):
            notices.insert(0, f"  {names} runs when its site reconnects; see `edgectl runs`")
        return Progress("done", notices=notices)


class Election(RevisionStep, kw_only=True):
    """Waits until each online site has a ready leader, and its standbys could take over."""

    def progress(self, rows: DeploymentRows, _elapsed: float, /) -> Progress:
        lines = list(_election_waits(self.deployment, rows.status))
        return Progress("running" if lines else "done", lines=lines)

    @property
    def subject(self) -> str:
        return f"a leader and its standbys for {self.deployment.name}"

    @property
    def advice(self) -> str:
        return f"`edgectl ps {self.deployment.name}` shows what they wait for"

    @property
    def default_timeout(self) -> float:
        """Return the rollout's progress deadline, which gives a standby time to copy data."""
        rollout = self.deployment.rollout
        return rollout.progress_deadline if rollout else DEFAULT_TIMEOUT


class Reassignment(RevisionStep, kw_only=True):
    """The hub has assigned a replica to the device that the revision asks for."""

    slot: Slot
    target: str

    def progress(self, rows: DeploymentRows, _elapsed: float, /) -> Progress:
        by_term = sorted(rows.status.replicas, key=lambda row: row.term)  # two during a handover
        devices = device_rows.devices_by_replica(by_term, rows.status.name)
        if devices.get(self.slot) == self.target:
            return Progress("done")
        problem = f"cannot move {self.slot} to {self.target}: it stayed on its device"
        return Progress("failed", f"{problem}; try again, or see `edgectl why {self.slot}`")


class ScaleDown(RevisionStep, kw_only=True):
    """No online device runs a replica that the revision no longer has."""

    reduced: Collection[str]
    """The workloads whose surplus replicas must not remain on an offline device either."""

    def progress(self, rows: DeploymentRows, _elapsed: float, /) -> Progress:
        status = rows.status
        if status.version < self.deployment.version:
            return Progress("running")
        if status.version > self.deployment.version:
            return self._superseded_by(status.version)
        workloads = self.deployment.workloads
        surplus = [
            row
            for row in status.replicas
            if not any(slot_kinds.workload_has_replica(each, row.slot) for each in workloads)
        ]
        if not drain_status.is_fully_deleted(surplus):
            return Progress("running", lines=drain_status.format_replicas(surplus))
        if left := [f"{e.replica} on {e.node}" for e in surplus if e.workload in self.reduced]:
            problem = f"cannot confirm that {join_truncated(left)} stopped: the device is offline"
            effect = f"{self.subject} is accepted, and applies when it reconnects"
            return Progress("failed", f"{problem}; {effect}", exit_code=ExitCode.TIMED_OUT)
        warnings = [
            f"warning: {row.node} is offline and may run {row.replica} until it reconnects"
            for row in surplus
        ]
        return Progress("done", notices=warnings)


class Rotation(RevisionStep, kw_only=True):
    """No online replica is changing a secret or a site's value, and no new value has broken one."""

    workloads: Collection[str] = ()
    """The workloads whose online replicas must also be healthy."""
    slots: Collection[str] = ()
    """If given, only these of their replicas must be: other sites may not use the new value."""

    def progress(self, rows: DeploymentRows, _elapsed: float, /) -> Progress:
        return self.check(rows.status.replicas)

    def check(self, rows: Collection[ReplicaRow]) -> Progress:
        """Return the progress according to the deployment's replicas."""
        name = self.deployment.name
        users = [e for e in rows if e.workload in self.workloads and e.node]
        if users and not any(each.rotation for each in users):
            problem = "cannot wait: the value is set, but the hub reports no rotation"
            cause = f"{name} was stopped or changed meanwhile"
            return Progress("failed", f"{problem}; {cause}", exit_code=ExitCode.FAILURE)
        replicas = rotation_status.rotation_progress(name, rows)
        site = replicas.isolated_site
        awaited_sites = {each.site for each in users if each.slot in self.slots}
        if site and awaited_sites and site not in awaited_sites:
            elsewhere = (each for each in rows if each.site != site)
            replicas = rotation_status.rotation_progress(name, elsewhere)
        confirmed = [each for each in replicas.current if each.state != "unknown"]
        confirmed = [each for each in confirmed if not self.slots or each.slot in self.slots]
        down = [e for e in confirmed if e.workload in self.workloads and not e.is_working]
        # A replica that is being removed is not rotated, so it uses the old value until it stops.
        leaving = [e for e in users if e.slot in self.slots and not (e.wanted or e.rotation)]
        awaited = [*down, *(each for each in leaving if each.state in {"running", "stopping"})]
        states = {e.slot: "not ready" if e in down and e.healthy else e.state for e in awaited}
        waits = (f"{rotation_status.label(each)}: {states[each.slot]}" for each in awaited)
        lines = (*replicas.details, *waits)
        if replicas.failed:
            return Progress("failed", f"{name}: {replicas.summary}; run {replicas.advice}", lines)
        if replicas.pending or awaited:
            is_delayed = any(map(secret_rotation.is_delayed_by_busy, replicas.pending))
            return Progress("running", lines=lines, is_active=is_delayed)
        offline = join_truncated(map(_label_offline, replicas.offline))
        if offline and not confirmed:
            problem = f"cannot confirm the new value: {offline} will get it on reconnecting"
            return Progress("failed", problem, lines, exit_code=ExitCode.TIMED_OUT)
        warning = f"warning: offline replicas rotate on reconnecting: {offline}"
        return Progress("done", notices=[warning] if offline else [])

    @property
    def subject(self) -> str:
        return f"the secret rotation of {self.deployment.name}"

    @property
    def default_timeout(self) -> float:
        users = secret_rotation.rotating_names(self.deployment)
        return self.start_timeout(users) if self.deployment.rollout is None else math.inf


def _label_offline(row: ReplicaRow) -> str:
    until = conditions.find_value(row, conditions.CLOSED, "until")
    return rotation_status.label(row) + (f" (closed until {until})" if until else "")


class Deletion(Operation[Status], kw_only=True):
    """No online device runs any replica of a deleted deployment."""

    name: str
    version: int

    def progress(self, status: Status, _elapsed: float, /) -> Progress:
        if status.version > self.version:
            problem = f"cannot finish deleting {self.name}: someone deployed it again"
            return Progress("superseded", problem)
        if status.version == self.version and drain_status.is_fully_deleted(status.replicas):
            return Progress("done")
        return Progress("running", lines=drain_status.format_replicas(status.replicas))

    @property
    def subject(self) -> str:
        return f"the deletion of {self.name}"


def deploy_steps(  # noqa: PLR0913 - three are flags
    deployment: Deployment,
    *,
    allow_unplaced: bool = False,
    is_compose: bool = False,
    is_new: bool = False,
    before: Deployment | None = None,
    explained: Collection[str] = (),
    moved_slot: str = "",
    switched: Collection[tuple[str, str]] = (),
) -> list[RevisionStep]:
    """Return the steps of a deploy, with the rotation of secrets that it supplies or hands over."""
    tracker = StabilityTracker(workloads=deployment.workloads, is_compose=is_compose, is_new=is_new)
    steps = [
        Update(
            deployment=deployment,
            tracker=tracker,
            allow_unplaced=allow_unplaced,
            moved_slot=moved_slot,
            switched=switched,
        ),
        Scheduling(deployment=deployment, allow_unplaced=allow_unplaced, explained=explained),
    ]
    if any(each.leader for each in deployment.workloads):
        steps.append(Election(deployment=deployment))
    is_handover = before is not None and before.scope != deployment.scope
    if (is_compose or is_handover) and secret_rotation.services_with_secrets(deployment):
        # The replicas of an unchanged revision may fail until they have a corrected value.
        steps.insert(len(steps) if is_new else 0, Rotation(deployment=deployment))
    return steps
