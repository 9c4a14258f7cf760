"""Hub states in which the pages once disagreed with `edgectl status`."""

from msgspec.structs import replace

from edge.model import VolumeStatus, conditions
from hub.store.state import HubState
from tests.support import builders, rollout_hub
from tests.support.builders import NOW, signed
from tests.support.health import N1, SLOT, hub


def revision(number: int, release: int = 0, **changes) -> bytes:
    """Return a revision of ``web`` without a rollout, which has one replica."""
    ports = (builders.port(8080), builders.port(11112, 11112))
    web = builders.workload(env={"RELEASE": str(release or number)}, ports=ports, **changes)
    note = f"build {release or number}"
    return signed(builders.deployment(version=number, workloads=(web,), issued_at=NOW, note=note))


def updated(**status) -> HubState:
    """Return a hub whose device reports ``status`` for revision 2."""
    replicas = (builders.status(SLOT, 2, **status),)
    return hub(revision(1), revision(2), replicas=replicas, address="192.0.2.1")


def downloading() -> HubState:
    old = conditions.create(conditions.OLD_CONTAINER, "1")
    return updated(state="pulling", healthy=False, old_running=True, conditions=(old,))


def failing() -> HubState:
    return updated(state="backing-off", healthy=False, restarts=4, reason="exited with code 1")


def undone() -> HubState:
    revisions = (revision(1), revision(2), revision(3, release=1))
    return hub(*revisions, replicas=(builders.status(SLOT, 3),))


def unapproved() -> HubState:
    """Return a hub whose device n2 cannot run its replica, because it gets no secrets."""
    vault = builders.workload(every="*", secrets={"password": "/password"})
    documents = (
        builders.node(N1),
        builders.deployment(workloads=(vault,), issued_at=NOW),
        builders.secret("web/password", N1),
    )
    return hub(*map(signed, documents), replicas=(builders.status("web/web@n1"),))


def forked() -> HubState:
    fork = VolumeStatus(deployment="web", volume="data-diverged-1")
    return hub(revision(1), replicas=(builders.status(SLOT),), volumes=(fork,))


def paused_by_failure() -> HubState:
    """Return a hub whose canary n1 has failed and gone back; ``on_failure`` is "pause"."""
    site = rollout_hub.Hub()
    limits = replace(rollout_hub.LIMITS, on_failure="pause")
    site.take(rollout_hub.version(2, fallback=1, rollout=limits, workloads=rollout_hub.CHANGED))
    site.decide()
    site.fail(2, rollout_hub.N1)
    site.decide()
    return site.state


def aborting() -> rollout_hub.Hub:
    """Return a hub whose canary still runs the revision that an operator has aborted."""
    site = rollout_hub.rolling()
    site.run(2, rollout_hub.N1)
    site.take(builders.control(target=2, action="abort"))
    site.decide()
    return site
