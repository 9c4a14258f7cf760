"""Describes volume replication in a deploy preview: possible loss, recovery time and standbys.

The device that has the original chooses its standbys itself, so the preview only checks that the
site has enough suitable devices.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec.structs import replace

from edge import placement
from edge.documents import Deployment, SiteNetwork, schemas
from edge.model import Workload
from edge.model.replication import Replicate
from edge.names import NodeName, deployment_of, workload_of
from edge.placement import Load, NodeView, backups, colocation, data_moves, slot_kinds, volumes
from edge.placement.filters import NOT_HEARD_FROM
from edge.secrets import secret_values
from edge.status import replicated_data
from edge.tools.ctl.deploy.previews import impact
from edge.tools.ctl.deploy.previews.impact import ImpactInput
from edge.tools.ctl.deploy.previews.plan import DeployPlan
from edge.tools.ctl.failover.prediction import Prediction
from edge.trust import Ledger, secrets
from edge.util.text_utils import format_reasons, join_truncated, pluralise
from edge.util.units import format_duration
lazy from edge.health.recovery import WAIT_MAX

MAX_SITES_SHOWN = 3
NOT_APPROVED = "not approved by an operator"
STANDBY_SPACE = (
    "a standby uses up to 3 times the volumes' size: the copy, restore points, and a spare copy"
    " if 1.5 GiB stay free; without the spare, a failover on ext4 first copies the volumes"
)
NOT_A_BACKUP = (
    "a copy is not a backup, because deletions and damage are copied too;"
    " add a `backup` table, or run `edgectl volumes backup`"
)


def approved_devices(ledger: Ledger, deployment: Deployment) -> set[str]:
    """Return the devices that may receive a deployment's data, as for its secrets."""
    if not replicated_data.uses_replication([deployment]):
        return set()
    return {
        name
        for name, device in ledger.names.items()
        if secrets.approvers(ledger, device) & {"", deployment.scope}
        and secrets.doubt(ledger, device) is None
    }


def add_replication(
    plan: DeployPlan,
    inputs: ImpactInput,
    approved: Collection[str],
    networks: Mapping[str, SiteNetwork],
) -> DeployPlan:
    """Return the deploy preview with the effects of `replicate`, and warnings about standbys.

    That only backups protect a site with a single device is also a known note, because it lasts.
    """
    deployment = inputs.after
    lines: list[Prediction] = []
    lasting = set(plan.known_notes)
    warnings = list(_ended_replication(inputs))
    for workload in deployment.workloads:
        settings = workload.replicate
        if not (settings and settings.copies):
            continue
        if replicated_data.replicating_workload(deployment, workload) != workload:
            continue
        hosts = sorted({e.node for e in plan.changes if e.workload == workload.name and e.node})
        if not hosts:
            continue
        primaries = [inputs.nodes[NodeName(name)] for name in hosts]
        members: dict[str, list[NodeView]] = {}
        for _, node in sorted(inputs.nodes.items()):
            is_expected = node.name in inputs.reconnecting or node.name in inputs.closed
            expected = replace(node, reporting=True) if is_expected else node
            members.setdefault(node.site, []).append(expected)
        sites = [
            _devices_by_reason(deployment, workload, each, members[each.site], approved)
            for each in primaries
        ]
        if any("" in by_reason for _, by_reason in sites):
            timeouts = (networks[e.site].failure_timeout for e in primaries if e.site in networks)
            texts = _describe(deployment, workload, settings, max(timeouts, default=0.0))
            lines += (Prediction(f"{workload.name}: {text}") for text in texts)
            warnings += _rejoin_warnings(workload)
        alone = [each for each in sites if len(members[each[0]]) == 1]
        expected_shortages = _describe_shortages(deployment, workload, alone)
        others = [each for each in sites if len(members[each[0]]) > 1]
        warnings += _describe_shortages(deployment, workload, others)
        warnings += expected_shortages
        if backups.find_owner(data_moves.replicated_workloads(deployment, workload)):
            lasting.update(expected_shortages)
        if plan.is_new_version:
            warnings += _missing_restore_points(inputs, workload, hosts)
    return replace(
        plan,
        prospects=(*plan.prospects, *lines),
        warnings=(*plan.warnings, *warnings),
        known_notes=frozenset(lasting),
    )


def _describe_shortages(
    deployment: Deployment, workload: Workload, sites: Iterable[tuple[str, Mapping[str, list[str]]]]
) -> list[str]:
    shortages = [text for each in sites if (text := _shortage(deployment, workload, *each))]
    if more := len(shortages[MAX_SITES_SHOWN:]):
        others = pluralise(more, "more site")
        summary = f"{workload.name}: too few devices can hold a copy at {others}"
        return [*shortages[:MAX_SITES_SHOWN], summary]
    return shortages


def _missing_restore_points(
    inputs: ImpactInput, workload: Workload, hosts: Collection[str]
) -> Iterator[str]:
    """Warn of the sites at which no standby can keep the data from before this update."""
    if inputs.before is None:
        return
    members = data_moves.replicated_workloads(inputs.after, workload)
    if backups.find_owner(members):
        return  # the local copy keeps one
    unit = {each.name for each in members}
    offline = inputs.unavailable - inputs.reconnecting
    sites = {
        node.site
        for node in (inputs.nodes[NodeName(name)] for name in hosts)
        for data in node.data or ()
        if data.role == "primary" and all(each.node in offline for each in data.copies)
        if not data.has_local_copy or data.is_behind
        if any(deployment_of(e) == inputs.after.name and workload_of(e) in unit for e in data.slots)
    }
    if sites:
        yield (
            f"{workload.name}: no standby is online at {join_truncated(sorted(sites))}, so this"
            " update gets no restore point there; if it migrates data, run"
            " `edgectl volumes backup` first"
        )


def _describe(
    deployment: Deployment, workload: Workload, settings: Replicate, failure_timeout: float
) -> Iterator[str]:
    unit = data_moves.replicated_workloads(deployment, workload)
    written = sorted({name for each in unit for name in volumes.writable_mount_sources(each)})
    every = format_duration(settings.every)
    standbys = pluralise(settings.copies, "other device")
    copied = f"copies {join_truncated(written)} to {standbys} every {every}"
    if workload.failover == "none":
        command = f"edgectl volumes promote {deployment.name}/{min(written, default='VOLUME')}@NODE"
        yield (
            f"{copied}; if its device is lost, it stays down until you run `{command}`, which"
            f" loses about {every} of writes, or more if the copy is behind"
        )
    else:
        startup = max(map(impact.estimate_startup, unit))
        yield f"{copied}; {_describe_failover(workload, settings, failure_timeout, startup)}"
    if workload.failover == "available":
        yield (
            "during a network split both devices may write, and one side's writes end up in a"
            ' diverged volume; failover = "strict" prevents this'
        )
    yield STANDBY_SPACE
    if not backups.find_owner(unit):
        yield NOT_A_BACKUP


def _describe_failover(
    workload: Workload, settings: Replicate, failure_timeout: float, startup: float
) -> str:
    is_strict = workload.failover == "strict"
    wait = max(settings.failover_after, workload.lease if is_strict else 0.0, failure_timeout)
    boot_wait = max(wait, WAIT_MAX)
    max_lag = format_duration(settings.max_lag)
    text = (
        f"a failover takes about {format_duration(wait + startup)} and loses up to about"
        f" {format_duration(settings.every)} of writes ({max_lag} if the copy is behind); if a"
        f" device stays off after a power cut, about {boot_wait + startup:.0f} s after the boot"
    )
    return text if is_strict else f"{text}, unless the copy is then older than {max_lag}"


def _rejoin_warnings(workload: Workload) -> Iterator[str]:
    if workload.failover == "available" and workload.rejoin != "keep_longest":
        yield (
            f'{workload.name}: with rejoin = "{workload.rejoin}", the end of a network split can'
            " roll its data back to a device that no client could reach; remove `rejoin` to keep"
            " the data of the better connected side"
        )


def _devices_by_reason(
    deployment: Deployment,
    workload: Workload,
    primary: NodeView,
    members: list[NodeView],
    approved: Collection[str],
) -> tuple[str, dict[str, list[str]]]:
    """Return the site of ``primary``, and its other devices by `_unsuitable_reason`.

    The search ends once enough devices are suitable.
    """
    wanted = workload.replicate.copies if workload.replicate else 0
    by_reason: dict[str, list[str]] = {}
    for node in members:
        if node.name != primary.name:
            reason = _unsuitable_reason(deployment, workload, node, approved)
            by_reason.setdefault(reason, []).append(node.name)
            if not reason and len(by_reason[""]) >= wanted:
                break
    return primary.site, by_reason


def _shortage(
    deployment: Deployment, workload: Workload, site: str, devices: Mapping[str, list[str]]
) -> str:
    """Return a warning if too few devices of a site can hold a copy, or ""."""
    wanted = workload.replicate.copies if workload.replicate else 0
    by_reason = dict(devices)
    suitable = len(by_reason.pop("", ()))
    if suitable >= wanted:
        return ""
    problem = f"no other device at site {site} can hold a copy, so its data is unprotected"
    if backups.find_owner(data_moves.replicated_workloads(deployment, workload)):
        problem = f"no other device at site {site} can hold a copy, so only backups protect it"
    if suitable:
        problem = f"site {site} has a device for only {suitable} of {wanted} copies"
    reasons = format_reasons(by_reason)
    advice = "add a suitable device to the site"
    if offline := by_reason.get(NOT_HEARD_FROM):
        advice = f"check the power and the network of {join_truncated(offline)}"
    if unapproved := by_reason.get(NOT_APPROVED, [])[: wanted - suitable]:
        advice = f"run `edgectl node approve {' '.join(unapproved)}`"
        if any(each.all_secrets for each in data_moves.replicated_workloads(deployment, workload)):
            advice += ", then `edgectl secret sync`"
    return f"{workload.name}: {problem}{f': {reasons}' if reasons else ''}; {advice}"


def _unsuitable_reason(
    deployment: Deployment, workload: Workload, node: NodeView, approved: Collection[str]
) -> str:
    """Return why a device cannot be a standby, or "". Approval is named only if it would help."""
    if schemas.is_outdated(node.schema):
        return "its edge-node is outdated"
    unit = data_moves.replicated_workloads(deployment, workload)
    needed = secret_values.needed_values(deployment.name, unit, node.site, node.name)
    prepared = replace(node, ready=True, sealed=node.sealed | needed)
    if reason := placement.reason(colocation.ask(deployment, workload), prepared, Load()):
        return reason
    if node.name not in approved:
        return NOT_APPROVED
    return "" if needed <= node.sealed else "it does not get the secrets"


def _ended_replication(inputs: ImpactInput) -> Iterator[str]:
    """Warn of services that keep running, but whose volumes are no longer replicated.

    That also happens when the one workload of a `together` group that sets `replicate` is stopped.
    """
    before = inputs.before
    after = inputs.after
    for workload in after.workloads:
        old = inputs.old_workloads.get(workload.name)
        is_running = workload.run is None and slot_kinds.is_active(workload)
        if not (before and old and is_running and volumes.writable_mount_sources(workload)):
            continue
        if _has_standbys(before, old) and not _has_standbys(after, workload):
            yield f"{workload.name}: its volumes are no longer replicated"


def _has_standbys(deployment: Deployment, workload: Workload) -> bool:
    owner = replicated_data.replicating_workload(deployment, workload)
    return bool(owner and owner.replicate and owner.replicate.copies)
