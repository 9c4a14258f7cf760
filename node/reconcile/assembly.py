"""Builds the reconciler and its collaborators when the daemon starts."""

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path

from msgspec import Struct

from edge.documents.operator_signed import ALL_SITES
from edge.names import Slot, deployment_of, workload_of
from edge.placement import slot_kinds
from edge.placement.disk_space import FreeSpace
from edge.util.text_utils import join_truncated, pluralise
from node.containers.container_spec import HostSettings
from node.containers.podman_runtime import PodmanRuntime
from node.containers.probes import Prober
from node.containers.processes import ExitWatcher
from node.containers.vault import Vault
from node.desired.agent import Agent
from node.desired.wakeup import Wakeup
from node.device import facts
from node.images import hub_source, retention
from node.images.garbage_collection import ImageCollector, PulledImages
from node.images.puller import ImagePuller
from node.images.registry_proxy.process import LINGER, RegistryProxyProcess
from node.images.repair import ImageRepairer
from node.network import permissions
from node.reconcile.core import ReconcilerCore
from node.reconcile.health_checks import HealthChecker
from node.reconcile.loop import PreStartHook, PreStopHook, Reconciler
from node.reconcile.probe_tracker import ProbeTracker
from node.reconcile.secret_rotator import SecretRotator
from node.reconcile.storage_limits import StorageLimiter
from node.runs.scheduler import INBOX_FOLDER, JobScheduler
from node.settings import Settings

LEFT_MESSAGES_PROBLEM = "messages-left-behind"


class ReconcilerDependencies(Struct, frozen=True, kw_only=True):
    """What the reconciler needs from the rest of the daemon."""

    settings: Settings
    agent: Agent
    runtime: PodmanRuntime
    host: HostSettings
    image_folder: Callable[[], Path]
    """Returns the folder in which Podman keeps images."""
    clock: Callable[[], float]
    """Returns the seconds since boot."""
    wakeup: Wakeup
    report_due: asyncio.Event
    before_start: PreStartHook
    record_job_note: Callable[[Slot, str], None]
    """Asks the site's quorum members to record the progress of an at-most-once job."""
    before_stop: PreStopHook
    hub_proxy_url: Callable[[], str]
    """Returns the URL of the neighbour's hub proxy that is in use, or ""."""

    def free_space(self) -> FreeSpace:
        return facts.free_space(self.image_folder())


def build_reconciler(deps: ReconcilerDependencies) -> Reconciler:
    """Build the reconciler without starting it."""
    agent = deps.agent
    runtime = deps.runtime
    settings = deps.settings
    vault = _open_vault(agent, settings)
    puller = ImagePuller(
        runtime=runtime,
        proxy=RegistryProxyProcess(linger=LINGER),
        access=lambda image: permissions.registry_login_for_image(agent, image),
        is_confined=lambda image: permissions.is_image_unprivileged(agent, image),
        is_watched=lambda image: (
            image in retention.watched_references(agent.ledger.site_revisions.values())
        ),
        free_space=deps.free_space,
        folder=agent.device.store.private_folder,
        pulled=PulledImages(settings.state),
        emit_event=agent.emit_event,
        on_progress=deps.wakeup.request_replan,
        hubs=lambda: hub_source.hub_sources(agent.device, deps.hub_proxy_url() or settings.hub),
        http_proxy=lambda: agent.device.proxy,
    )
    collector = _image_collector(deps, puller)
    storage = StorageLimiter(
        runtime=runtime,
        free=lambda: deps.free_space().disk_free,
        clock=deps.clock,
        on_excess=deps.wakeup.request_replan,
    )
    core = _build_core(deps, storage)
    runtime.on_stop = core.record_stop
    return Reconciler(
        core=core,
        agent=agent,
        runtime=runtime,
        vault=vault,
        exit_watcher=ExitWatcher(deps.wakeup.request_container_refresh),
        health_checks=HealthChecker(
            prober=Prober(runtime), probes=core.probes, wakeup=deps.wakeup, clock=deps.clock
        ),
        image_collector=collector,
        puller=puller,
        image_repair=ImageRepairer(
            runtime=runtime,
            puller=puller,
            pulled=collector.pulled,
            folder=settings.state,
            emit_event=agent.emit_event,
            clock=agent.device.earliest_time,
        ),
        storage=storage,
        host=deps.host,
        free_space=deps.free_space,
        clock=deps.clock,
        wakeup=deps.wakeup,
        before_start=deps.before_start,
        before_stop=deps.before_stop,
        logs_function_actions=not settings.uplink_profile.summary_every,
    )


def _build_core(deps: ReconcilerDependencies, storage: StorageLimiter) -> ReconcilerCore:
    rotator = SecretRotator(agent=deps.agent, host=deps.host)
    rotator.load()
    return ReconcilerCore(
        agent=deps.agent,
        host=deps.host,
        runs=_job_scheduler(deps),
        secrets=rotator,
        probes=ProbeTracker(deps.agent),
        set_storage_limits=storage.set_limits,
        resync_every=deps.settings.resync_every,
        request_replan=deps.wakeup.request_replan,
        request_listing=deps.wakeup.request_container_refresh,
        request_report=deps.report_due.set,
    )


def _image_collector(deps: ReconcilerDependencies, puller: ImagePuller) -> ImageCollector:
    collector = ImageCollector(
        agent=deps.agent,
        runtime=deps.runtime,
        pulled=puller.pulled,
        architecture=deps.agent.facts.architecture,
        sizes=puller.needed,
    )
    collector.load()
    return collector


def _job_scheduler(deps: ReconcilerDependencies) -> JobScheduler:
    agent = deps.agent
    device = deps.agent.device
    folder = device.store.private_folder / "runs"
    runs = JobScheduler(
        folder=folder,
        node=device.name,
        outputs_folder=deps.host.outputs_folder,
        wall=device.clock,
        floor=lambda: agent.ledger.floor,
        clock=deps.clock,
        emit_event=agent.emit_event,
        wake_reconciler=deps.wakeup.request_replan,
        record_note=deps.record_job_note,
        has_opening_hours=lambda: agent.has_opening_hours,
        report_left_messages=lambda counts: _report_left_messages(agent, folder, counts),
    )
    runs.prune(agent.active_deployments())
    return runs


def _report_left_messages(agent: Agent, folder: Path, counts: Mapping[Slot, int]) -> None:
    """Report the queues that functions have left on this device, unless they are only stopped."""
    slots = [slot for slot in sorted(counts) if not _is_stopped(agent, slot)]
    if not slots:
        agent.problems.resolve(LEFT_MESSAGES_PROBLEM)
        return
    queues = join_truncated(f"{pluralise(counts[slot], 'message')} of {slot}" for slot in slots)
    summary = f"{queues} cannot run, because the function has left this device"
    queue = folder / INBOX_FOLDER / slots[0].replace("/", "+")
    advice = (
        f"to run them: edgectl move {slots[0]} --to {agent.device.name};"
        f" to discard them, delete {queue} on the device"
    )
    agent.problems.report(LEFT_MESSAGES_PROBLEM, summary, advice)


def _is_stopped(agent: Agent, slot: Slot) -> bool:
    deployment = agent.ledger.site_revisions.get(deployment_of(slot))
    workload = deployment.workloads_by_name.get(workload_of(slot)) if deployment else None
    if any(each.site == ALL_SITES and each.stops(slot) for each in agent.site_stops()):
        return True
    return deployment is None or (workload is not None and not slot_kinds.is_active(workload))


def _open_vault(agent: Agent, settings: Settings) -> Vault:
    vault = Vault(settings.run / "secrets")
    vault.ensure_tmpfs()
    if vault.may_swap():
        summary = f"secrets in {vault.root} may be swapped to disk"
        advice = "turn swap off, or mount a tmpfs there with the option noswap (Linux 6.4)"
        agent.emit_event("weak", "vault", f"{summary}: {advice}")
        advice = f"on {agent.device.name}: {advice}, and restart edge-node"
        agent.problems.report("secrets-swap", summary, advice, is_limitation=True)
    return vault
