"""How many replicas each workload with a range is to have, by its gauge.

- The number stays during a rollout, and while a replica has not started yet.
- None goes while another is ill or not heard: that one's silence is no lack of work.
- One more that no device can take is tried again with each decision, and is no
  failure: the operator's least number runs.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct, structs

from edge.documents import Assignment, Deployment
from edge.model import ReplicaPlace, ReplicaStatus, Scale, Workload
from edge.names import NodeName, deployment_of, workload_of
from edge.placement import Placement, explain, sizes, slot_kinds
from hub.fleet.devices import Standing
from hub.scaling.gauge import Gauge

PERCENT = 100


class Scaling(Struct, frozen=True, kw_only=True):
    """One workload with a range, as it was decided last."""

    workload: Workload
    gauge: Gauge
    highest: int
    """Of its assigned slots; above `had` while a version with a wider range runs."""
    had: int
    size: int
    obstacle: str = ""
    """Why no device can take one more."""

    @property
    def wanted(self) -> int:
        """Return how many to place, of each version as far as its range goes."""
        return self.highest if self.size == self.had else self.size

    def told(self, now: float) -> str:
        """Return it as people read it: how many of which range, and how busy."""
        share, most = self.gauge.share(now), slot_kinds.most(self.workload)
        said = f"{self.size} of {self.workload.replicas}\N{EN DASH}{most}"
        said += "" if share is None else f", {share * PERCENT:.0f} %"
        return f"{said}; {self.obstacle}" if self.obstacle else said


Scales = Mapping[str, Scaling]
"""By ``deployment/workload``."""


class ScaleInput(Struct, frozen=True, kw_only=True):
    """What numbers are decided from."""

    deployments: Mapping[str, Deployment]
    standings: Mapping[NodeName, Standing]
    assignments: Mapping[str, Assignment]
    """By device id."""
    rolling: frozenset[str] = frozenset()
    """Deployments whose rollout is under way."""


class _Copy(Struct, frozen=True, gc=False):
    node: Standing
    place: ReplicaPlace

    @property
    def status(self) -> ReplicaStatus | None:
        """Return what its device says of it in this version, if that is heard."""
        heard = self.node.heard if self.node.is_reporting else None
        meant = (self.place.slot, self.place.version)
        told = heard.report.replicas if heard else ()
        return next((e for e in told if (e.slot, e.version) == meant), None)


def step(known: ScaleInput, before: Scales, now: float) -> dict[str, Scaling]:
    """Return every workload with a range, and its number from now on."""
    ranged = {
        f"{name}/{each.name}": (deployment, each, each.scale)
        for name, deployment in known.deployments.items()
        for each in deployment.workloads
        if each.scale and each.resources.cpus
    }
    found: dict[str, Scaling] = {}
    for name, copies in _copies(known, ranged).items() if ranged else ():
        deployment, workload, scale = ranged[name]
        gauge = _gauge(before.get(name), workload, scale, copies)
        highest = sizes.of(each.place.slot for each in copies).get(name, 0)
        had = sizes.within(workload, highest)
        is_changing = deployment.name in known.rolling or any(
            each.place.version != deployment.version
            for each in copies
            if each.node.is_reporting
        )
        more = 0 if is_changing else _granted(gauge.wish(now), copies)
        size = sizes.within(workload, had + more)
        found[name] = Scaling(
            workload=workload, gauge=gauge, highest=highest, had=had, size=size
        )
    return found


def settled(scales: Scales, placed: Placement) -> tuple[Scales, Placement]:
    """Return both without the further replicas that found no device."""
    found, unplaced = dict(scales), []
    for each in placed.unplaced:
        name = f"{deployment_of(each.slot)}/{workload_of(each.slot)}"
        scaling = found.get(name)
        if scaling and slot_kinds.is_extra(scaling.workload, each.slot):
            size = min(scaling.size, scaling.had)
            found[name] = structs.replace(scaling, size=size, obstacle=explain(each))
        else:
            unplaced.append(each)
    return found, structs.replace(placed, unplaced=tuple(unplaced))


def news(before: Scales, after: Scales, now: float) -> Iterator[tuple[str, str]]:
    """Yield each workload whose number changes or cannot, and a sentence why."""
    for name, each in after.items():
        share = each.gauge.share(now)
        if share is None:
            continue
        why = f"{share * PERCENT:.0f} % of their cpus were in use"
        why += f", the target is {each.gauge.target * PERCENT:.0f} %"
        if each.size != each.had:
            yield name, f"replicas go from {each.had} to {each.size}: {why}"
        elif each.obstacle and not (name in before and before[name].obstacle):
            yield name, f"{why}; {each.obstacle}"


def _copies(known: ScaleInput, names: Iterable[str]) -> dict[str, list[_Copy]]:
    found: dict[str, list[_Copy]] = {name: [] for name in sorted(names)}
    for node in known.standings.values():
        given = known.assignments.get(node.device)
        for place in given.replicas if given and not node.is_revoked else ():
            if (name := f"{place.deployment}/{place.workload}") in found:
                found[name].append(_Copy(node, place))
    return found


def _gauge(
    before: Scaling | None, workload: Workload, scale: Scale, copies: list[_Copy]
) -> Gauge:
    """Return the gauge that there is, or a new one if it measured something else."""
    heard = Counter(str(each.node.name) for each in copies if each.node.is_reporting)
    is_same = before and (before.workload, before.gauge.copies) == (workload, heard)
    if before and is_same and before.size == before.had:
        return before.gauge
    return Gauge(copies=heard, cpus=workload.resources.cpus, target=scale.cpu / PERCENT)


def _granted(wish: int, copies: list[_Copy]) -> int:
    """Return a gauge's wish, or 0 where its figures do not tell the whole story."""
    if wish > 0:
        heard = (each.status for each in copies if each.node.is_reporting)
        return wish if all(each and each.state == "running" for each in heard) else 0
    statuses = (each.status for each in copies)
    return wish if wish and all(each and each.healthy for each in statuses) else 0
