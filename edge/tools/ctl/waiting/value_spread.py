"""Waits until changed values of the sites have reached the replicas of all their deployments."""

from collections.abc import Sequence

from edge.api.nodes import ReplicaRow
from edge.status import rotation_status
from edge.tools.ctl.waiting.deploy import Rotation
from edge.tools.ctl.waiting.operation import Operation, Progress


class ValueSpread(Operation[tuple[ReplicaRow, ...]], kw_only=True):
    """All rotations have ended. They are watched at once, as a failure in one stops the others."""

    rotations: Sequence[Rotation]

    def progress(self, rows: tuple[ReplicaRow, ...], _elapsed: float, /) -> Progress:
        results = []
        is_active = False
        for rotation in self.rotations:
            name = rotation.deployment.name
            result = rotation.check([row for row in rows if row.deployment == name])
            replicas = rotation_status.rotation_progress(name, rows)
            if replicas.failed:
                return result
            results.append(result)
            is_active |= bool(replicas.pending)
        if running := [each for each in results if each.state == "running"]:
            lines = [line for each in running for line in each.lines]
            return Progress("running", lines=lines, is_active=is_active)
        done = Progress("done", notices=[line for each in results for line in each.notices])
        return next((each for each in results if each.state != "done"), done)

    @property
    def subject(self) -> str:
        return "the replicas to be healthy with the new values"

    @property
    def default_timeout(self) -> float:
        return max(each.start_timeout(each.workloads) for each in self.rotations)
