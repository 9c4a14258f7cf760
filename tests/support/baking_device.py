"""A device that ran revision 1 of ``web`` and is in the bake time of revision 2."""

from typing import Any

import msgspec

from edge import envelope
from node.desired.agent import Agent
from node.desired.report import build_report
from node.desired.site_decision import FailoverDecision
from node.rollout.bake_time import HealthSample
from node.rollout.limits import ReplicaOwnership
from tests.support import builders as a
from tests.support.agents import ALONE, agent, assigned

SLOT = "web/web.1"
OLD = a.deployment()


def newest(**changes: Any) -> a.Deployment:
    """Return revision 2, with n1 in its first wave."""
    revision = a.deployment(version=2, **{"rollout": a.rollout(), "fallback": 1} | changes)
    changed = (msgspec.structs.replace(each, env={"BUILD": "2"}) for each in revision.workloads)
    return msgspec.structs.replace(revision, workloads=tuple(changed))


def baking_agent(folder, **changes: Any) -> Agent:
    """Return a device that ran revision 1 and is baking revision 2."""
    node = agent(folder)
    first = [a.signed(OLD), assigned(node, a.place(SLOT))]
    node.receive(envelope.bundle(first))
    second = [a.signed(newest(**changes)), assigned(node, a.place(SLOT, 2), seq=2)]
    node.receive(envelope.bundle(second))
    return node


def versions(node: Agent) -> list[int]:
    return [each.version for each in node.replicas()]


def sample(version: int = 2, **changes: Any) -> HealthSample:
    """Return a health sample of the slot, healthy by default."""
    fields = {"has_begun": True, "is_healthy": True, "is_unhealthy": False}
    return HealthSample(slot=SLOT, version=version, failures=0, reason="", **{**fields, **changes})


def report(node: Agent) -> a.Report:
    return build_report(node, counter=(1, 1), instance="i", address="", replicas=())


def site_decision(**order: Any) -> FailoverDecision:
    """Return a site decision with this ownership that permits every update."""
    return FailoverDecision(
        ownership=ReplicaOwnership(**order), standby={SLOT: 2}, permits=ALONE.permits
    )
