"""A device whose reconcile planner runs jobs against a model of Podman."""

from edge.model import ReplicaStatus, Run
from node.containers.actions import Start
from node.containers.replica import Replica
from node.reconcile import outcome, planner
from node.runs.scheduler import JobScheduler
from tests.support.decisions import with_holds
from tests.support.planning import Device
from tests.support.replicas import PodmanModel, a_replica, a_workload, exited, image_id

WALL = 1_800_000_000.0


class JobDevice(Device):
    """A device with the records of its jobs in a folder."""

    def __init__(self, folder) -> None:
        super().__init__(PodmanModel())
        self.model.images = {image_id(1), image_id(2)}
        self.statuses: tuple[ReplicaStatus, ...] = ()
        self.is_woken = False
        self.runs = JobScheduler(
            folder=folder,
            node="n1",
            outputs_folder=str(folder / "handed"),
            wall=lambda: WALL + self.now,
            floor=lambda: 0.0,
            clock=lambda: self.now,
            emit_event=lambda *_, **__: None,
            wake_reconciler=lambda: setattr(self, "is_woken", True),
            record_note=lambda *_: None,
        )

    def look(self, *wanted: Replica) -> planner.ReconcilePlan:
        """Plan once, as the daemon does."""
        here = self.model.sighting.containers
        jobs = self.runs.advance(wanted, here, frozenset(), self.history)
        statuses = {each.slot: each for each in self.statuses}
        ready = [with_holds(e, replicas=jobs, statuses=statuses, containers=here) for e in jobs]
        plan = self.plan(ready, jobs=self.runs.states)
        self.statuses = plan.statuses
        return plan

    def work(self, *wanted: Replica) -> planner.ReconcilePlan:
        """Perform plans until one is empty; return that."""
        for _ in range(20):
            self.is_woken, before = False, self.statuses
            plan = self.look(*wanted)
            if not (plan.actions or self.is_woken or plan.statuses != before):
                return plan
            for chain in plan.chains:
                for action in chain.actions:
                    if isinstance(action, Start):
                        self.runs.mark_started(action.slot, action.version)
                    self.model.perform(action)
                self.history = outcome.record_actions_succeeded(self.history, chain, self.now)
        raise AssertionError(f"did not converge: {plan.actions}")

    def end(self, code: int = 0) -> None:
        """Make the running container exit with a code."""
        (one,) = self.model.running("web/web.1")
        self.model.add(exited(one, code, exited_at=one.started_at + 3))


def job(run: Run | None = None, **changes) -> Replica:
    changes = {"run": run or Run(), **changes}
    return a_replica(workload=a_workload(**changes))


def workflow_step(*needs: str, name: str = "web", run: Run | None = None) -> Replica:
    """Return a job that depends on other jobs of its deployment."""
    built = a_workload(name=name, run=run or Run(), needs=needs)
    before = tuple(each.partition(":")[0] for each in needs)
    return a_replica(f"web/{name}.1", workload=built, inputs=before)
