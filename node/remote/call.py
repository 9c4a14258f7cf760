"""What a handler is given: what was asked, by whom, and about which container."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field

from edge.errors import ConfigError
from edge.remote import bodies
from edge.remote.bodies import Body, OfVolume
from edge.remote.permission import Subject
from node.containers import container_spec, stored_volumes
from node.containers.container_spec import Host
from node.containers.replica import Container, Replica
from node.containers.runtime import Runtime
from node.desired.agent import Agent
from node.network.traffic import Traffic
from node.remote.stream import Stream
from node.runs.runs import Runs


@dataclass(frozen=True, slots=True, kw_only=True)
class Place:
    """This device, as far as calls reach it."""

    agent: Agent
    runtime: Runtime
    host: Host
    podman: str
    """Where Podman's API is: ``unix:///run/podman/podman.sock``."""
    status: Callable[[], Mapping[str, object]]
    """Returns what `edge-node status` shows."""
    traffic: Traffic
    runs: Callable[[], Runs]
    """Returns the jobs of this device."""
    on_volumes_changed: Callable[[], None] = lambda: None
    """Called after a call that may have created or removed a volume."""
    carriers: set[str] = field(default_factory=set)
    """Containers through which volumes are being copied now."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteCall:
    """One command, after it was found to count."""

    name: str
    body: str
    operators: str
    """Who signed it, for people."""
    place: Place
    found: Container | None = None
    reaches: Callable[[Subject], bool] = lambda _: False
    """Returns whether its signers may know of something."""

    @property
    def container(self) -> Container:
        """Return the container it is about."""
        assert self.found is not None  # noqa: S101 - the table says that it needs one
        return self.found

    def read(self, shape: type[Body]) -> Body:
        """Return what exactly is asked; raise `WireError` for another shape."""
        return bodies.read(self.body, shape)


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """A row of the table: who serves a call, and what it reaches."""

    serve: Callable[[RemoteCall, Stream], Awaitable[None]]
    is_of_container: bool = True
    """Whether the body names a replica, whose container the operator has to reach;
    what is the device's own takes an operator without a scope."""
    is_of_job: bool = False
    """Whether it names one that may have no container yet."""
    volume: type[OfVolume] | None = None
    """The shape of its body, where that names a volume."""
    is_sifted: bool = False
    """Whether any operator may ask, and is told only what the scope reaches."""


def find(place: Place, slot: str) -> Container:
    """Return the container of a replica here; the newer copy, if there are two."""
    here = [each for each in place.agent.here.containers if each.slot == slot]
    if not here:
        name = place.agent.device.name
        raise ConfigError(f"cannot find {slot} on {name}: it has no container there")
    return max(here, key=lambda each: (each.is_running, each.version, each.term))


def job(place: Place, slot: str) -> Subject:
    """Return what was signed for a job that has its place here."""
    for each in place.agent.replicas():
        if each.slot == slot:
            return Subject(deployment=each.deployment, workload=each.workload)
    name = place.agent.device.name
    raise ConfigError(f"cannot run {slot} on {name}: it has no place there")


def subject(place: Place, container: Container) -> Subject | None:
    """Return what was signed for a container, None where nobody knows any more."""
    replicas = (*place.agent.replicas(), *place.agent.older())
    for each in replicas:
        if container_spec.digest(each, place.host) == container.spec:
            return Subject(deployment=each.deployment, workload=each.workload)
    key = (container.deployment, container.version)
    known = place.agent.revisions.get(key)
    for workload in known.workloads if known else ():
        if workload.name == container.workload:
            return Subject(deployment=container.deployment, workload=workload)
    return None


def placed(place: Place) -> tuple[Replica, ...]:
    """Return what has its place here, also while it lacks its lease."""
    agent = place.agent
    return (*filter(None, map(agent.replica, agent.places)), *agent.older())


def users(place: Place, volume: OfVolume) -> tuple[Replica, ...]:
    """Return the replicas here that mount a volume, whether or not they run."""
    return tuple(
        each
        for each in placed(place)
        if each.deployment == volume.deployment
        and any(one.source == volume.volume for one in each.workload.volumes)
    )


def keeper(place: Place, volume: OfVolume) -> Subject:
    """Return whose a volume is: of its users, the one that is hardest to reach."""
    workloads = [each.workload for each in users(place, volume)]
    workloads += [
        each.workload
        for each in placed(place)
        if each.deployment == volume.deployment
        and stored_volumes.belongs_to(volume.volume, each.slot)
    ]
    found = (
        Subject(deployment=volume.deployment, workload=e) for e in (None, *workloads)
    )
    return max(found, key=lambda each: each.has_host_rights)
