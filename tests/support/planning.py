"""Runs the reconcile planner repeatedly against a model of Podman."""

from hypothesis import strategies as st
from msgspec.structs import replace

from node.containers.replica import Container, Replica
from node.reconcile import planner
from node.reconcile.backoff import RestartRecord
from node.reconcile.next_step import ReplicaStepInput
from node.reconcile.planner import PlannerInput
from tests.support.replicas import HOST, PodmanModel, a_replica, image_id

SLOTS = ("web/web.1", "web/web.2", "db/db.1", "db/agent@n1")
ROUNDS = 40  # far more than the longest way to converge: pull, swap ports, tidy
WEB = a_replica()


class Device:
    """A model, a clock and a history, driven by plans."""

    def __init__(self, model: PodmanModel) -> None:
        self.model = model
        self.now = 1000.0
        self.history: planner.RestartHistory = {}

    def plan(self, wanted, **observed) -> planner.ReconcilePlan:
        seen = PlannerInput(
            snapshot=self.model.sighting, secret_digests=dict(self.model.provided), **observed
        )
        plan = planner.plan_container_actions(wanted, seen, self.history, HOST, self.now)
        self.history = plan.history
        return plan

    def settle(self, wanted, order=None, **observed) -> planner.ReconcilePlan:
        """Perform plans until one is empty; chains in a drawn interleaving."""
        for _ in range(ROUNDS):
            plan = self.plan(wanted, **observed)
            if not plan.actions and plan.wake_at is None:
                return plan
            if not plan.actions:
                self.now = plan.wake_at or self.now
            for action in interleaved(plan, order):
                before = self._counts()
                self.model.perform(action)
                for slot, count in self._counts().items():
                    # Two that run since a switch may; no action makes them two.
                    assert count <= max(max_running(slot, wanted), before[slot])
        raise AssertionError(f"did not converge: {[a.describe() for a in plan.actions]}")

    def _counts(self):
        """Return how many of each slot run."""
        return {slot: len(self.model.running(slot)) for slot in SLOTS}


def max_running(slot, wanted):
    """Return how many containers of a slot may run: two for start-first and blue-green."""
    mine = [each for each in wanted if each.slot == slot]
    return 2 if any(each.starts_first or each.is_blue for each in mine) else 1


def interleaved(plan, order):
    """Yield the actions of all chains, each chain's in order, chains mixed by draws."""
    waiting = [list(chain.actions) for chain in plan.chains]
    while waiting:
        index = order.draw(st.integers(0, len(waiting) - 1)) if order else 0
        yield waiting[index].pop(0)
        waiting = [chain for chain in waiting if chain]


def running(model: PodmanModel, wanted: Replica) -> Container:
    """Return the one running container of a replica's slot."""
    (one,) = model.running(wanted.slot)
    return one


def ready(*wanted: Replica) -> Device:
    """Return a device on which everything wanted runs already."""
    model = PodmanModel()
    model.images = {image_id(1), image_id(2)}
    device = Device(model)
    device.settle(wanted)
    return device


def kinds(plan: planner.ReconcilePlan) -> list[type]:
    """Return the types of a plan's actions."""
    return [type(action) for action in plan.actions]


def make_input(current: Container | None, **changes) -> ReplicaStepInput:
    """Return the input for one replica whose container has run long enough."""
    record = RestartRecord(process_key=current.process_key if current else "")
    built = ReplicaStepInput(replica=WEB, host=HOST, current=current, record=record, now=100.0)
    return replace(built, **changes)
