"""Decides the next actions for one replica, by comparing it with its containers.

- A replica that waits (for a secret or its image) is not started, and its running container is left
  alone. Its image is pulled meanwhile.
- An update creates the new container, stops the old one, then starts the new one. So a replica
  never runs twice, and a container that cannot be created stops nothing.
- In a start-first rollout, the old container serves until the new one is healthy.
- An old container with data at its image's `VOLUME` paths stops first, so that the new one gets the
  data. A manifest can demand an overlap instead, except when only a secret changes.
- In the rollback of a start-first update, the newer container serves until the restored one is
  healthy or first fails. Otherwise a revision that was rolled back could serve indefinitely.
- An exited or unhealthy container is restarted when `backoff` allows. With ``health.restart =
  false``, an unhealthy one is left alone, and reported as running but not healthy.
- A container over its storage limit is removed at once, and recreated with backoff.
- A container that Podman wrongly reports as running, or cannot start, is recreated. So is one that
  `node.reconcile.recreation` selects.
- A container does not start while its host hardware is missing. It keeps the old device number, so
  it could otherwise open other hardware that gets this number. A running container is stopped if
  that number is reused. An update waits for the hardware too, because it could not start.
- A container is restarted if a folder, socket or device that it mounts was replaced on the host.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from edge.model import Condition, Port, ReplicaState, conditions
from edge.placement import device_files
from edge.placement.ports import ports_conflict
from node.containers import container_spec
from node.containers.actions import (
    Action,
    Create,
    ProvideSecrets,
    Reload,
    Remove,
    Start,
    Stop,
    WipeSecrets,
)
from node.containers.config import config_mounts
from node.containers.container_spec import HostSettings
from node.containers.replica import (
    STARTABLE_STATES,
    TRANSIENT_STATES,
    Blocker,
    Container,
    HealthVerdict,
    Replica,
)
from node.reconcile import backoff
from node.reconcile.backoff import RestartRecord

TRANSIENT_STATE_POLL_INTERVAL = 0.25
"""Seconds between observations while Podman is restarting or stopping a container.

A restart takes about 0.15 s, and the new process is not watched until it is observed.
"""
RELOAD_GRACE = 3.0
"""Seconds for which a process may become healthy, and so be signalled instead of restarted.

After a daemon restart, even a long-running process has yet to pass its first health check.
"""
RELOAD_RESTART_REASON = "its files changed while it was starting"
PODMAN_PORT_REASON = "updating stop-first: containers on Podman's network cannot share a port"


Actions = tuple[Action, ...]


class ReplicaStepInput(Struct, frozen=True, kw_only=True):
    """One replica and its containers, as input for planning its next step."""

    replica: Replica
    host: HostSettings
    current: Container | None
    """The container that matches the replica's spec."""
    others: tuple[Container, ...] = ()
    """The replica's other containers, which must be removed."""
    neighbours: tuple[Container, ...] = ()
    """Running containers of other replicas, which may hold a port that it needs."""
    leaving: frozenset[str] = frozenset()
    """The IDs of all containers on the device that this reconcile pass will remove."""
    serving_in_rollback: frozenset[str] = frozenset()
    """The IDs of the newer containers that may serve until this revision is healthy again."""
    is_port_switch_blocked: bool = False
    """Whether an old container must stop first, to free its port on Podman's network."""
    has_image: bool = True
    secret_digests: Mapping[str, str] = field(default_factory=dict)
    """Container name → digest of the secrets currently written for that container."""
    storage_violation: str = ""
    """The error message if the current container exceeds its storage limit, or ""."""
    needs_recreation: bool = False
    """Whether the current container is replaced instead of being started again."""
    replaced_mount: str = ""
    """A host path that the current container mounts, and that has been replaced, or ""."""
    verdict: HealthVerdict | None = None
    """The health check result of the current container, or None before its first probe."""
    unhealthy_reason: str = "unhealthy"
    record: RestartRecord
    now: float

    @property
    def reusable_container(self) -> Container | None:
        """Return the replica's current container if usable, or None if it must be recreated."""
        current = None if self.storage_violation else self.current
        if current is None or current.is_running:
            return current
        if self.needs_recreation and self.has_image:
            return None
        is_broken = backoff.is_container_broken(self.record)
        return current if current.state in STARTABLE_STATES and not is_broken else None

    @property
    def needs_image(self) -> bool:
        """Return whether a container must be created from an image that is not pulled yet."""
        return self.reusable_container is None and not self.has_image

    @property
    def name(self) -> str:
        """Return the name of the desired container, existing or not."""
        reusable = self.reusable_container
        return reusable.name if reusable else container_spec.container_name(self.replica)

    @property
    def old_serving_container(self) -> Container | None:
        """Return the outgoing container that serves until the new one is healthy."""
        if self.is_port_switch_blocked:
            return None
        reverted = next((e for e in self.others if e.id in self.serving_in_rollback), None)
        if reverted and not (self.record.failures or self.verdict == "unhealthy"):
            return reverted
        if not self.replica.starts_first:
            return None
        running = (e for e in self.others if e.is_running and e.version < self.replica.version)
        older = [each for each in running if not self._hands_over_volumes(each)]
        # If there are two, the newer one was superseded before it became healthy.
        return min(older, key=lambda each: (each.version, each.name), default=None)

    def _hands_over_volumes(self, old: Container) -> bool:
        """Return whether the new container has or will get the old container's volumes."""
        if not old.volumes:
            return False
        if self.replica.stops_for_image_volumes:
            return True
        if self.current and not set(old.volumes).isdisjoint(self.current.volumes):
            return True
        unrotated = replace(self.replica, secrets=self.secret_digests.get(old.name, ""))
        return container_spec.spec_digest(unrotated, self.host) == old.spec

    @property
    def image_id(self) -> str:
        """Return the image ID that the deployment pins for this device, "" if there is none."""
        return container_spec.image_id(self.replica, self.host.architecture)


class ReplicaStep(Struct, frozen=True, kw_only=True):
    """The next actions for a replica, and the status to report."""

    state: ReplicaState
    actions: Actions = ()
    is_healthy: bool = False
    reason: str = ""
    conditions: tuple[Condition, ...] = ()
    wake_at: float | None = None
    """The monotonic time at which to reconcile again even without an event."""
    needs_image: bool = False


def plan_replica(inputs: ReplicaStepInput) -> ReplicaStep:
    """Return the next container actions and the status of a service's replica."""
    if hold := inputs.replica.hold("stops"):
        return _paused(inputs, hold)
    if inputs.current and inputs.current.is_running:
        if inputs.storage_violation:  # at once: the disk may fill up during a backoff
            gone = teardown_actions(
                [inputs.current], inputs.storage_violation, inputs.secret_digests
            )
            return ReplicaStep(state="stopping", reason=inputs.storage_violation, actions=gone)
        if reason := _describe_host_change(inputs, inputs.current):
            stops = _stops([inputs.current], reason)
            return ReplicaStep(state="stopping", reason=reason, actions=stops)
        return _running(inputs, inputs.current)
    waiting = wait_for_image_or_secrets(inputs) or wait_for_free_host_port(inputs)
    return waiting or _not_running(inputs)


def is_stop_planned(inputs: ReplicaStepInput) -> bool:
    """Return whether the replica's process runs, but must stop for a change on the host."""
    if current := inputs.current:
        return current.is_running and bool(_describe_host_change(inputs, current))
    return any(e.is_running and e.process_key == inputs.record.process_key for e in inputs.others)


def _describe_host_change(inputs: ReplicaStepInput, current: Container) -> str:
    """Return which change on the host forces a running container to stop, or ""."""
    if current.has_wrong_device:
        return _describe_missing_devices(inputs)
    can_start = not (inputs.replica.waits_for or current.missing_devices)
    if inputs.replaced_mount and can_start and inputs.now >= backoff.retry_at(inputs.record):
        return f"{inputs.replaced_mount} was replaced on the host"
    return ""


def wait_for_image_or_secrets(inputs: ReplicaStepInput) -> ReplicaStep | None:
    """Return the waiting status of a replica that lacks its image, secrets or hardware, or None."""
    if not inputs.image_id:
        reason = f"cannot run on this device: no image was signed for {inputs.host.architecture}"
        return ReplicaStep(state="failed", reason=reason)
    if reason := inputs.replica.waits_for or _describe_missing_devices(inputs):
        step = ReplicaStep(state="waiting", reason=reason, needs_image=inputs.needs_image)
        if path := _missing_device(inputs):
            missing = conditions.create(conditions.HARDWARE, "missing", path=path)
            return replace(step, conditions=(missing,))
        return step
    return ReplicaStep(state="pulling", needs_image=True) if inputs.needs_image else None


def _missing_device(inputs: ReplicaStepInput) -> str:
    """Return the path of host hardware that a replica has lost but still needs, or ""."""
    workload = inputs.replica.workload
    if workload.disk:
        return ""  # a virtual machine's only device is KVM, which is optional
    if inputs.current:
        return next(iter(inputs.current.missing_devices), "")
    lost = (path for each in inputs.others for path in each.missing_devices)
    return next((path for path in lost if device_files.is_requested(path, workload.devices)), "")


def _describe_missing_devices(inputs: ReplicaStepInput) -> str:
    path = _missing_device(inputs)
    return path and f"waiting for {path}, which is not connected to this device"


def _paused(inputs: ReplicaStepInput, hold: Blocker) -> ReplicaStep:
    """Return the actions and status for a paused replica: its container is stopped but kept."""
    containers = (inputs.current, *inputs.others) if inputs.current else inputs.others
    reason = hold.reason
    if stops := _stops(containers, reason):
        return ReplicaStep(state="stopping", reason=reason, actions=stops)
    if any(each.state in TRANSIENT_STATES and each.is_alive for each in containers):
        wake_at = inputs.now + TRANSIENT_STATE_POLL_INTERVAL
        return ReplicaStep(state="stopping", reason=reason, wake_at=wake_at)
    if hold.code == conditions.SWITCH_HOLD:  # the new container takes over anonymous volumes
        old = (each for each in containers if not each.volumes)
        gone = teardown_actions(old, reason, inputs.secret_digests)
        return ReplicaStep(state="waiting", reason=reason, actions=gone)
    if hold.code not in conditions.PAUSE_HOLDS:
        return ReplicaStep(state="waiting", reason=reason)
    if inputs.needs_image:
        return ReplicaStep(state="pulling", reason=reason, needs_image=True)
    return ReplicaStep(state="ready", reason=reason, is_healthy=True)


def describe_old_replica(blue: Replica, step: ReplicaStep) -> str:
    """Describe the old replica of a blue-green rollout, for the status of the new one."""
    state = "" if step.is_healthy else f", which is {step.state}"
    reason = f": {step.reason}" if state and step.reason else ""
    return f"running alongside revision {blue.version}{state}{reason}"


def teardown_actions(
    containers: Iterable[Container], reason: str, digests: Mapping[str, str]
) -> Actions:
    """Return the actions that stop and remove each container in turn and wipe its secrets."""
    actions: Actions = ()
    for container in containers:
        actions += _stops([container], reason) + _removals([container], reason, digests)
    return actions


def _running(inputs: ReplicaStepInput, current: Container) -> ReplicaStep:
    ready = backoff.retry_at(inputs.record)
    is_ready = inputs.now >= ready
    is_behind = bool(inputs.record.failed_actions and _reload_actions(inputs))
    has_started = _is_healthy(inputs, current)
    is_healthy = has_started and not is_behind
    predecessor = None if is_healthy else inputs.old_serving_container
    replaced = (each for each in inputs.others if each is not predecessor)
    tidy = teardown_actions(replaced, "replaced", inputs.secret_digests)
    signal = inputs.replica.workload.reload
    update = _update_actions(inputs, signal if has_started else "")
    is_unhealthy = inputs.verdict == "unhealthy"
    if is_unhealthy and inputs.replica.restarts_if_unhealthy:
        if not is_ready:
            return wait_for_restart_backoff(inputs)
        kill, start = _restart_actions(current, inputs.replica.version)
        can_start = not (inputs.needs_recreation or current.missing_devices)
        restart = (*tidy, *update, kill, start) if can_start else (kill,)
        reason = inputs.record.problem or "unhealthy"
        return ReplicaStep(state="starting", reason=reason, actions=restart)
    if update and signal and not has_started:
        return _update_while_starting(inputs, current, tidy)
    tidy += update
    is_waiting = bool(tidy) and not is_ready
    problem = "" if is_healthy else inputs.record.problem or _describe_predecessor(predecessor)
    if is_unhealthy:
        problem = inputs.unhealthy_reason
    return ReplicaStep(
        state="running" if is_healthy or is_unhealthy else "starting",
        is_healthy=is_healthy,
        actions=tidy if is_ready else (),
        reason=inputs.record.problem if is_waiting else problem,
        wake_at=ready if is_waiting else _wake_at(inputs, current),
    )


def _update_while_starting(
    inputs: ReplicaStepInput, current: Container, tidy: Actions
) -> ReplicaStep:
    """Restart a process for its new files, as it may not handle its reload signal yet.

    Waiting for it to become healthy would not do: it may need the new files for that.
    """
    record = inputs.record
    reason = RELOAD_RESTART_REASON
    grace = 0.0 if record.consecutive_failures else RELOAD_GRACE
    restart_at = max(record.since + grace, backoff.retry_at(record))
    if inputs.now < restart_at:
        wake_at = min(restart_at, _wake_at(inputs, current) or restart_at)
        return ReplicaStep(state="starting", reason=record.problem, wake_at=wake_at)
    version = inputs.replica.version
    start = Start(
        slot=current.slot, container=current.id, version=version, reason=reason, is_for_reload=True
    )
    actions = (*tidy, *_stops([current], reason), *_update_actions(inputs), start)
    return ReplicaStep(state="starting", reason=reason, actions=actions)


def _is_healthy(inputs: ReplicaStepInput, current: Container) -> bool:
    if inputs.replica.workload.health is not None:
        return inputs.verdict == "healthy"
    stable_at = backoff.min_uptime_reached_at(inputs.record)
    return _is_tracked(inputs, current) and inputs.now >= stable_at


def _is_tracked(inputs: ReplicaStepInput, current: Container) -> bool:
    """Return whether the restart history already refers to the container's current process."""
    return inputs.record.process_key == current.process_key


def _describe_predecessor(old: Container | None) -> str:
    return "the old container serves until the new one is healthy" if old else ""


def _update_actions(inputs: ReplicaStepInput, signal: str = "") -> Actions:
    """Return the actions that update the container's secrets and config files, if they changed."""
    return (*_secret_actions(inputs, signal=signal), *_reload_actions(inputs, signal))


def _reload_actions(inputs: ReplicaStepInput, signal: str = "") -> Actions:
    """Return the action that updates the container's config files, if they changed."""
    workload = inputs.replica.workload
    current = inputs.reusable_container
    if current is None or not workload.reload:
        return ()
    if current.files == config_mounts.config_files_digest(workload.files):
        return ()
    return (Reload(replica=inputs.replica, container=current.id, name=current.name, signal=signal),)


def _restart_actions(current: Container, version: int) -> Actions:
    slot = current.slot
    container = current.id
    # A process that does not answer its probe may not answer its stop signal either.
    kill = Stop(slot=slot, container=container, reason="unhealthy", is_immediate=True)
    start = Start(slot=slot, container=container, version=version, reason="unhealthy")
    return (kill, start)


def _wake_at(inputs: ReplicaStepInput, current: Container) -> float | None:
    """Return when a container's uptime will next make it healthy or reset its backoff."""
    stable_at = backoff.min_uptime_reached_at(inputs.record)
    if inputs.replica.workload.health is None and inputs.now < stable_at:
        return stable_at if _is_tracked(inputs, current) else None
    return inputs.record.since + backoff.BACKOFF_RESET_AFTER if inputs.record.failures else None


def _not_running(inputs: ReplicaStepInput) -> ReplicaStep:
    current = inputs.current
    if current is not None:
        until = backoff.podman_restart_deadline(inputs.record, current)
        if until is not None:
            # Podman reports the exit reason a moment later.
            ended = inputs.record.problem or "its process exited"
            reason = f"{ended}; waiting for Podman to restart it"
            wake_at = min(until, inputs.now + TRANSIENT_STATE_POLL_INTERVAL)
            return ReplicaStep(state="starting", reason=reason, wake_at=wake_at)
        if current.state in TRANSIENT_STATES and current.is_alive:
            wake_at = inputs.now + TRANSIENT_STATE_POLL_INTERVAL
            return ReplicaStep(state="stopping", reason=current.state, wake_at=wake_at)
    if inputs.now < backoff.retry_at(inputs.record):
        return wait_for_restart_backoff(inputs)
    actions = start_actions(inputs)
    return ReplicaStep(state="starting", reason=inputs.record.problem, actions=actions)


def start_actions(inputs: ReplicaStepInput) -> Actions:
    """Return the actions that lead from the current state to a running container."""
    reason = _start_reason(inputs)
    reusable = inputs.reusable_container
    conflicting = () if reusable else _conflicting(inputs)
    staying = (*conflicting, inputs.old_serving_container)
    rest = [each for each in inputs.others if each not in staying]
    creation = () if reusable else _create_actions(inputs, conflicting, rest, reason)
    container = reusable.id if reusable else inputs.name
    replica = inputs.replica
    actions = (
        *creation,
        *_stops(rest, reason),
        *_secret_actions(inputs, is_new=bool(creation)),
        *_reload_actions(inputs),
        Start(
            slot=replica.slot,
            container=container,
            version=replica.version,
            reason=reason,
            is_job=replica.attempt is not None,
        ),
        *_removals(rest, reason, inputs.secret_digests),
    )
    return _mark_repairs(inputs, actions)


def _mark_repairs(inputs: ReplicaStepInput, actions: Actions) -> Actions:
    """Mark the removals that no change of the workload asks for, so that they are reported."""
    if inputs.replica.attempt:
        return actions
    # The spec is "" after a replug, and unchanged for a container on the wrong network.
    specs = {"", container_spec.spec_digest(inputs.replica, inputs.host)}
    repaired = {each.id for each in inputs.others if each.spec in specs}
    if inputs.current:
        repaired.add(inputs.current.id)
    return tuple(
        replace(action, recreated_as=inputs.name)
        if isinstance(action, Remove) and action.container in repaired
        else action
        for action in actions
    )


def _conflicting(inputs: ReplicaStepInput) -> tuple[Container, ...]:
    """Return the containers to remove before creating one: broken ones, or one of the same name.

    A broken container may still hold its ports through Podman's firewall rules.
    """
    taken = tuple(each for each in inputs.others if each.name == inputs.name)
    return (*taken, inputs.current) if inputs.current else taken


def _create_actions(
    inputs: ReplicaStepInput,
    conflicting: Iterable[Container],
    replaced: Iterable[Container],
    reason: str,
) -> Actions:
    """Return the actions that remove conflicting containers and create the new one."""
    replaces = (*conflicting, *replaced)
    create = Create(replica=inputs.replica, container=inputs.name, reason=reason, replaces=replaces)
    return (*teardown_actions(conflicting, reason, inputs.secret_digests), create)


def _start_reason(inputs: ReplicaStepInput) -> str:
    if inputs.record.problem:
        return inputs.record.problem
    if inputs.replica.starts_first and inputs.is_port_switch_blocked:
        return PODMAN_PORT_REASON
    if any(each.version != inputs.replica.version for each in inputs.others):
        return f"updating to revision {inputs.replica.version}"
    if inputs.others:
        return "replacing the previous container"
    return "not running" if inputs.current else "assigned"


def _secret_actions(inputs: ReplicaStepInput, *, is_new: bool = False, signal: str = "") -> Actions:
    wanted = inputs.replica.secrets
    if not inputs.replica.workload.secrets or inputs.replica.waits_for:
        return ()
    if not is_new and inputs.secret_digests.get(inputs.name) == wanted:
        return ()
    reason = "new values" if inputs.secret_digests.get(inputs.name) else "not in memory"
    return (
        ProvideSecrets(replica=inputs.replica, container=inputs.name, reason=reason, signal=signal),
    )


def _stops(containers: Iterable[Container], reason: str) -> Actions:
    running = (each for each in containers if each.is_running)
    return tuple(Stop(slot=each.slot, container=each.id, reason=reason) for each in running)


def _removals(containers: Iterable[Container], reason: str, digests: Mapping[str, str]) -> Actions:
    actions: list[Action] = []
    for container in containers:
        actions.append(Remove(slot=container.slot, container=container.id, reason=reason))
        if container.name in digests:
            actions.append(WipeSecrets(container=container.name, reason=reason))
    return tuple(actions)


def wait_for_restart_backoff(inputs: ReplicaStepInput) -> ReplicaStep:
    """Return the waiting status of a replica whose restart backoff has not ended."""
    seconds = backoff.backoff_delay(inputs.record.failures)
    reason = f"{inputs.record.problem}; retrying after {seconds:.0f} s"
    return ReplicaStep(state="backing-off", reason=reason, wake_at=backoff.retry_at(inputs.record))


def wait_for_free_host_port(inputs: ReplicaStepInput) -> ReplicaStep | None:
    """Return the waiting status of a replica whose host port is in use, or else None.

    If the container that holds the port is also being removed, this replica's old containers stop
    right away, so that two replicas that swap ports do not deadlock.
    """
    for neighbour in inputs.neighbours:
        port = _shared_port(inputs.replica.workload.ports, neighbour.ports)
        if port is None:
            continue
        reason = f"host port {port.host}/{port.protocol} is in use by {neighbour.slot}"
        if neighbour.id in inputs.leaving:
            stops = _stops(inputs.others, reason)
            return ReplicaStep(state="waiting", reason=reason, actions=stops)
        blocked = conditions.create(conditions.PORT_IN_USE, "replica")
        return ReplicaStep(state="waiting", reason=reason, conditions=(blocked,))
    return None


def _shared_port(wanted: Iterable[Port], held: tuple[Port, ...]) -> Port | None:
    return next(
        (port for port in wanted if any(ports_conflict(port, other) for other in held)), None
    )
