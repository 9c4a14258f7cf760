"""Assigns devices to a manifest's rollout waves, and picks the revision to roll back to.

A wave written as a count or a label becomes a list of device names. A count chooses among the
devices that already run the deployment and will keep it, because only they can soon show that the
new revision is healthy. If there are none, it chooses among the devices that will run it. Devices
that work come first, ordered by a hash of their name, so the same ones go first each time.
Percentages stay percentages. A wave that adds no device is dropped.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise

from msgspec.structs import replace

from edge.api.deployments import RolloutRow
from edge.api.nodes import ReplicaRow
from edge.documents import Control, Deployment, schemas
from edge.errors import ManifestError
from edge.manifest import Manifest, WaveDraft
from edge.manifest.rollout import DEFAULT_ROLLOUT, parse_wave, with_site_defaults
from edge.model import conditions
from edge.model.conditions import FAILING_STATES, UNVERIFIED_STOPPED, unverified_code
from edge.names import NodeName, Slot, workload_of
from edge.placement import NodeView
from edge.rollout import strategies
from edge.rollout.shapes import Rollout, Wave
from edge.rollout.waves import finder, lot
from edge.status.rollout_status import ROLLBACK_PHASES
from edge.tools.ctl.deploy.revisions import overrides
from edge.tools.ctl.deploy.revisions.site_waves import (
    MAX_NAMES_PER_WAVE,
    RolloutDevice,
    SiteWaveBuilder,
)
from edge.util.text_utils import join_truncated


def rollout_devices(
    views: Iterable[NodeView],
    places: Mapping[Slot, NodeName],
    where: Mapping[Slot, NodeName],
    rows: Iterable[ReplicaRow] = (),
) -> tuple[RolloutDevice, ...]:
    """Return the devices that will run the deployment, for assigning them to rollout waves.

    ``places`` is the planned placement of the replicas, and ``where`` the current one.
    """
    workloads: dict[NodeName, set[str]] = {}
    for slot, node in places.items():
        workloads.setdefault(node, set()).add(workload_of(slot))
    current = set(where.values())
    failing = {row.node for row in rows if row.slot in where and _cannot_test(row)}
    return tuple(
        RolloutDevice(
            name=view.name,
            site=view.site,
            labels=view.labels,
            site_values=view.site_values,
            is_running=view.name in current,
            workloads=frozenset(workloads[view.name]),
            is_online=view.reporting,
            is_failing=view.name in failing or schemas.is_outdated(view.schema),
        )
        for view in views
        if view.name in workloads
    )


def _cannot_test(row: ReplicaRow) -> bool:
    lacks_hardware = conditions.find(row, conditions.HARDWARE) is not None
    # A closed site is back at its opening, but nobody knows when an offline one is.
    is_lost = row.state == "unknown" and not conditions.is_closed(row)
    return is_lost or _is_failing(row) or lacks_hardware or unverified_code(row) == "clock"


def _is_failing(row: ReplicaRow) -> bool:
    is_restarting = row.restarts > 0 and not row.healthy
    return row.state in FAILING_STATES or row.is_marked_unhealthy or is_restarting


def rank_canaries(deployment: str, fleet: Iterable[RolloutDevice]) -> list[RolloutDevice]:
    """Return the devices in the order in which they are chosen to test a revision."""
    return sorted(
        fleet,
        key=lambda e: (
            not e.is_online,
            e.is_failing,
            -e.watched_count,
            lot(deployment, e.name),
            e.name,
        ),
    )


def with_rollout_settings(
    deployment: Deployment, manifest: Manifest, fleet: Sequence[RolloutDevice], fallback: int
) -> Deployment:
    """Return the deployment with its rollout settings and rollback target.

    A revision without replicas gets no rollback target, because none of its waves could pass.
    Raises `ManifestError` for waves that cannot be formed in this fleet.
    """
    draft = manifest.rollout
    has_replicas = overrides.has_replicas(deployment)
    if draft is None:
        return replace(deployment, fallback=fallback if has_replicas else 0)
    builder = SiteWaveBuilder if draft.template.waves_by == "site" else _WaveBuilder
    waves = builder(deployment.name, fleet)
    for index, wave in enumerate(draft.waves):
        if (problem := waves.add(wave)) and has_replicas:
            path = f"rollout.waves[{index}]"
            raise ManifestError(problem, path=path, file=manifest.file, line=wave.line)
    rollout = replace(draft.template, waves=tuple(waves.waves))
    if draft.waves[0].count == 1:
        rollout = _with_spare_canary(deployment, rollout, fleet)
    return replace(deployment, rollout=rollout, fallback=fallback if has_replicas else 0)


def _with_spare_canary(
    deployment: Deployment, rollout: Rollout, fleet: Sequence[RolloutDevice]
) -> Rollout:
    """Add a second canary to a one-device first wave, if the deployment has deploy keys.

    `edgectl release` cannot change the waves, so losing the only canary would block releases. The
    second canary is taken from the next wave, on these conditions:

    - It runs all workloads of the first canary.
    - Some device remains in the later waves. If the next wave lists its devices, one remains there.
    - If the waves consist of sites, it is the only device at its site.
    """
    waves = list(rollout.waves)
    canary = next((each for each in fleet if waves[0].nodes == (each.name,)), None)
    if canary is None or not any(each.has_deploy_keys for each in deployment.workloads):
        return rollout
    wave_of = finder(deployment.name, rollout)
    later = [e for e in rank_canaries(deployment.name, fleet) if wave_of(e.name, e.site)]
    index = min((wave_of(each.name, each.site) for each in later), default=0)
    source = waves[index]
    sizes = Counter(each.site for each in fleet)
    candidates = (
        each
        for each in later
        if wave_of(each.name, each.site) == index and each.workloads >= canary.workloads
        if not waves[0].sites or sizes[each.site] == 1
    )
    spare = next(candidates, None)
    if spare is None or len(later) == 1 or source.nodes == (spare.name,):
        return rollout
    waves[0] = Wave(
        nodes=tuple(sorted((canary.name, spare.name))),
        sites=tuple(sorted((canary.site, spare.site))) if waves[0].sites else (),
    )
    waves[index] = replace(
        source,
        nodes=tuple(each for each in source.nodes if each != spare.name),
        sites=tuple(each for each in source.sites if each != spare.site),
    )
    return replace(rollout, waves=tuple(waves))


def with_first_canary(deployment: Deployment, canaries: Sequence[RolloutDevice]) -> Deployment:
    """Make sure that a first wave given as a percentage has a device that can test the revision.

    ``canaries`` are the devices that can. If the percentage selects none of them, the best one is
    added to the wave by name.
    """
    rollout = deployment.rollout
    if rollout is None:
        return deployment
    wave_of = finder(deployment.name, rollout)
    first, *later = rollout.waves
    if not first.share or any(wave_of(each.name, each.site) == 0 for each in canaries):
        return deployment
    canary = rank_canaries(deployment.name, canaries)[0].name
    others = (replace(e, nodes=tuple(n for n in e.nodes if n != canary)) for e in later)
    waves = (replace(first, nodes=(canary,)), *others)
    kept = (new for old, new in pairwise(waves) if new.nodes or new.share > old.share)
    return replace(deployment, rollout=replace(rollout, waves=(waves[0], *kept)))


def with_current_sites(deployment: Deployment, fleet: Sequence[RolloutDevice]) -> Deployment:
    """Choose the sites of each wave again, for a revision that inherits its rollout settings.

    A wave whose selector no longer matches gets one other site, so that there is still a canary.
    """
    rollout = deployment.rollout or DEFAULT_ROLLOUT
    if rollout.waves_by == "node" and any(e.site_needs or e.leader for e in deployment.workloads):
        rollout = with_site_defaults(rollout)
    if not rollout.written_waves:
        return deployment
    builder = SiteWaveBuilder(deployment.name, fleet)
    for text in rollout.written_waves:
        if builder.add(parse_wave(text)):
            builder.add(WaveDraft(count=len(builder.named) + 1))
    rollout = replace(rollout, waves=tuple(builder.waves))
    if parse_wave(rollout.written_waves[0]).count == 1:
        rollout = _with_spare_canary(deployment, rollout, fleet)
    return replace(deployment, rollout=rollout)


def rollback_target(
    before: Deployment | None, control: Control | None = None, status: RolloutRow | None = None
) -> int:
    """Return the number of the revision that a new one would roll back to; 0 for none.

    ``before`` is the newest revision so far, ``status`` the state of its rollout, and ``control``
    its last rollout command.

    The result is normally ``before``. If ``before`` has a rollout that has not passed, or that
    still awaits a promote, the new revision inherits the rollback target of ``before`` instead.
    """
    if before is None:
        return 0
    if not before.fallback or (status is not None and status.phase == "idle"):
        return before.version  # UNTIL 0.8.0: a hub of 0.6.0 manages no default rollout
    has_passed = status is not None and _has_passed(status)
    is_serving = has_passed and not awaits_promotion(before, control)
    return before.version if is_serving else before.fallback


def failing_target_warnings(deployment: Deployment, rows: Iterable[ReplicaRow]) -> Iterator[str]:
    """Warn if a service is failing on the revision that a new one would roll back to.

    That can happen if the rollback target was deployed without a rollout, and so was never tested.
    An even earlier revision is not chosen instead, because nothing shows that it worked, or that it
    fits the present data.
    """
    name = deployment.name
    target = deployment.fallback
    services = [e for e in rows if (e.deployment, e.revision) == (name, target) and not e.job]
    broken = {each.workload for each in services if _is_failing(each)}
    broken -= {each.workload for each in services if each.healthy}
    if target > 1 and broken:
        yield (
            f"a rollback would return to revision {target}, which fails for"
            f" {join_truncated(sorted(broken))}; if that revision is at fault, first run"
            f" `edgectl rollout undo {name}`"
        )


def _has_passed(status: RolloutRow) -> bool:
    """Return whether a revision passed for every workload, and so can be a rollback target.

    The rollout must have reached every wave that has replicas. Otherwise a later rollback would put
    this revision on the remaining devices without waiting for their waves.

    Once the rollout is done, a workload is ignored if it was offline or fails on the old revision
    too. Otherwise one such workload would make every later rollback return to the same old
    revision.
    """
    units = status.units
    if status.phase in ROLLBACK_PHASES or any(each.unverified == "failed" for each in units):
        return False
    passed = {workload_of(each.slot) for each in units if each.proved}
    untested = [each for each in units if workload_of(each.slot) not in passed]
    if not passed and any(each.unverified == UNVERIFIED_STOPPED for each in units):
        return False  # it was deployed while nothing could test it
    if status.phase == "done":
        return not any(each.bad and each.healthy for each in untested)
    return bool(passed) and not (untested or any(e.bad or e.wave > status.wave for e in units))


def serving_revision(
    before: Deployment,
    rows: Iterable[ReplicaRow],
    control: Control | None,
    status: RolloutRow | None,
) -> int:
    """Return the revision that most replicas serve, or are returning to.

    Normally this is ``before``. That revision's own rollback target is used instead if
    it was rolled back, if a blue-green rollout never switched to it, or if it has fewer healthy
    replicas. While its rollout is unfinished it needs more, and offline replicas count as last
    reported. ``control`` and ``status`` are the latest rollout's command and status.
    """
    if not before.fallback:
        return before.version
    is_rolled_back = status is not None and status.phase in ROLLBACK_PHASES
    if is_rolled_back or awaits_promotion(before, control):
        return before.fallback
    healthy = Counter(row.revision for row in rows if row.deployment == before.name and row.healthy)
    lead = healthy[before.version] - healthy[before.fallback]
    if status is None or status.phase == "done":
        return before.version if lead >= 0 else before.fallback
    offline = (unit for unit in status.units if not unit.online)
    lead += sum(unit.proved - (unit.version == before.fallback) for unit in offline)
    return before.version if lead > 0 else before.fallback


def awaits_promotion(deployment: Deployment, control: Control | None) -> bool:
    """Return whether a blue-green revision still waits for `edgectl rollout promote`."""
    rollout = deployment.rollout
    if rollout is None or not strategies.get_strategy(rollout.strategy).has_two_sets:
        return False
    return control is None or (control.target, control.action) != (deployment.version, "promote")


def same_rollout_settings(first: Rollout | None, other: Rollout | None) -> bool:
    """Return whether two rollouts have the same settings, ignoring device names.

    The same manifest resolves to other devices when the fleet has changed.
    """
    if first is None or other is None:
        return first is other
    return _without_names(first) == _without_names(other)


class _WaveBuilder:
    """Builds a rollout's waves one by one, and tracks which devices are already in a wave."""

    def __init__(self, deployment: str, fleet: Sequence[RolloutDevice]) -> None:
        self._deployment = deployment
        self._fleet = rank_canaries(deployment, fleet)
        self._named: set[str] = set()
        self._share = 0
        self.waves: list[Wave] = []

    def add(self, draft: WaveDraft) -> str:
        """Append a wave; return an error message if that is impossible, else ""."""
        if draft.share:
            self._share = draft.share
            self.waves.append(Wave(share=draft.share))
            return ""
        if draft.label:
            key, value = draft.label
            chosen = [each for each in self._fleet if each.has_label(key, value)]
            if not chosen:
                why = f"no device that runs {self._deployment} has that label"
                return f"cannot have a wave {key}={value}: {why}; see `edgectl plan`"
        else:
            running = [each for each in self._fleet if each.is_running] or self._fleet
            free = [each for each in running if not self._includes(each)]
            chosen = free[: max(0, draft.count - len(self._named))]  # earlier waves count too
        new = {each.name for each in chosen if not self._includes(each)}
        if len(new) > MAX_NAMES_PER_WAVE:
            problem = f"cannot name {len(new)} devices in one wave (limit: {MAX_NAMES_PER_WAVE})"
            return f"{problem}; write a percentage"
        if new:
            self._named |= new
            self.waves.append(Wave(nodes=tuple(sorted(new)), share=self._share))
        return ""

    def _includes(self, device: RolloutDevice) -> bool:
        return device.name in self._named or self._lot(device) < self._share

    def _lot(self, device: RolloutDevice) -> int:
        return lot(self._deployment, device.name)


def _without_names(rollout: Rollout) -> tuple[Rollout, list[tuple[bool, int]]]:
    shares = [(bool(wave.nodes), wave.share) for wave in rollout.waves if not wave.sites]
    return replace(rollout, waves=rollout.waves[-1:]), shares
