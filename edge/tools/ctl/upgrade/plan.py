"""Works out which devices an upgrade changes, which it leaves out, and what will be down."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from edge.api.hub import HubWord
from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Deployment, Voters, schemas
from edge.documents.upgrades import Release
from edge.errors import ConfigError
from edge.model import conditions
from edge.placement import volumes
from edge.services import policy
from edge.trust import grants
from edge.upgrades import deadlines, debian_releases, releases
from edge.upgrades.deadlines import SLOW_RESTART
from edge.upgrades.releases import version_key
from edge.upgrades.states import ACTIVE_STATES
from edge.util.text_utils import join_truncated, pluralise
from edge.util.units import format_duration, format_size

ARCHITECTURES = ("amd64", "arm64")
SYNC_GATE_VERSION = "0.5.0"
STAGED_RELEASES_VERSION = "0.7.0.dev0"
"""UNTIL 0.8.0: a downgrade to 0.6.0 would reject a release that has a default rollout."""
LIMITED_ROLLBACK_CAUSES = {
    "detected": "the firmware cannot count boot attempts",
    "possible": "if the firmware is U-Boot before 2025.07, it cannot count boot attempts",
}
Kind = tuple[str, str]
"""A system and an architecture. An upgrade has at most one release for each."""


class ReleasePlan(Struct, frozen=True, kw_only=True):
    """What one release changes."""

    system: str
    architecture: str
    version: str
    release: str
    devices: tuple[str, ...]
    """The devices that run another release now."""
    from_versions: tuple[str, ...]
    packages: tuple[str, ...] = ()
    """The packages that differ from the running image, if that is in this machine's cache."""
    download_bytes: int
    reboots: bool
    loses: tuple[str, ...] = ()
    """Build options of the running release that this one lacks, such as SSH access."""
    debian: int = 0
    """The system's Debian release; 0 for a package."""
    from_debian: tuple[int, ...] = ()
    """The lower Debian releases that its devices run now."""


class Impact(Struct, frozen=True, kw_only=True):
    """A service interruption while a device reboots."""

    node: str
    kind: str
    """``data``, ``strict`` or ``gateway``."""
    subject: str
    """A replica, or for a gateway its site."""
    max_seconds: float
    """For each attempt, if the new system hangs."""


class UpgradePlan(Struct, frozen=True, kw_only=True):
    """The preview of an upgrade, as ``-o json`` prints it."""

    target: int
    is_changed: bool
    releases: tuple[ReleasePlan, ...]
    first_wave: tuple[str, ...] = ()
    impacts: tuple[Impact, ...] = ()
    short_leases: tuple[str, ...] = ()
    """``strict`` replicas whose lease may expire while edge-node restarts."""
    limited_rollback: Mapping[str, str] = {}
    """Device that cannot roll back a failure before the initrd → ``detected`` or ``possible``."""
    left_out: Mapping[str, str] = {}
    """Device → why it cannot take this upgrade."""
    offline: tuple[str, ...] = ()


def kind_of(release: Release) -> Kind:
    """Return the system and architecture that a release is for."""
    return release.system, release.architecture


def device_kind(node: NodeRow) -> Kind | None:
    """Return the system and architecture of a device; None if it has no updater."""
    return (node.upgrade.system, node.upgrade.architecture) if node.upgrade else None


def left_out_reason(node: NodeRow, offered: Sequence[Release]) -> str:
    """Return why a device cannot take any of the releases, or ""."""
    status = node.upgrade
    if node.facts and node.facts.architecture not in ARCHITECTURES:
        return f"there are no releases for {node.facts.architecture}; upgrade it with pip"
    if status is None and not node.reporting:
        return "it is offline, and has not reported an updater"
    if status is None:
        return "it has no updater; use `apt install` once, or flash a new image"
    release = next((each for each in offered if kind_of(each) == device_kind(node)), None)
    if release is None:
        return f"there is no release for {status.system} on {status.architecture}"
    root = releases.find_blob(release, releases.ROOT_BLOB)
    if root and 0 < status.capacity < root.size:
        sizes = f"{format_size(root.size)}, and its slot holds {format_size(status.capacity)}"
        return f"the root file system has {sizes}; remove packages or files"
    return lower_debian_reason(node, release)


def lower_debian_reason(node: NodeRow, release: Release) -> str:
    """Return why a device refuses the Debian release of a system that is meant for it, or ""."""
    status = node.upgrade
    if status is None or status.state in ACTIVE_STATES or kind_of(release) != device_kind(node):
        return ""
    committed = debian_releases.number_of_device(node.features, release)
    return debian_releases.downgrade_reason(committed, debian_releases.number_of_release(release))


def devices_to_change(release: Release, nodes: Iterable[NodeRow]) -> list[NodeRow]:
    """Return the devices that can take a release and do not run it yet."""
    release_id = releases.release_id(release)
    others = (each for each in nodes if each.upgrade and each.upgrade.release != release_id)
    return [each for each in others if not left_out_reason(each, [release])]


def lower_debian_releases(release: Release, devices: Iterable[NodeRow]) -> tuple[int, ...]:
    """Return `ReleasePlan.from_debian`."""
    running = {debian_releases.number_of_device(each.features, release) for each in devices}
    wanted = debian_releases.number_of_release(release)
    return tuple(sorted(each for each in running if 0 < each < wanted))


def find_limited_rollbacks(
    offered: Iterable[Release], nodes: Sequence[NodeRow]
) -> Iterator[tuple[str, str]]:
    """Yield the items of `UpgradePlan.limited_rollback`."""
    for release in (each for each in offered if each.options.get("boot") == "systemd-boot"):
        may_have_u_boot = release.architecture == "arm64"
        for node in devices_to_change(release, nodes):
            if releases.INITRD_COUNTS_FEATURE in node.features:
                yield node.name, "detected"
            elif may_have_u_boot and releases.LOADER_COUNTS_FEATURE not in node.features:
                yield node.name, "possible"  # Tutti 0.3.0 reports neither feature


def check_hub_version(hub: HubWord, offered: Iterable[Release]) -> None:
    """Raise `ConfigError` if the hub is older than a release."""
    for each in offered:
        if each.schema > hub.schema or version_key(each.version) > version_key(hub.version):
            problem = f"cannot upgrade devices to {each.version}: the hub is older ({hub.version})"
            raise ConfigError(f"{problem}; upgrade edge-hub first")


def check_staged_releases(deployments: Iterable[Deployment], offered: Iterable[Release]) -> None:
    """Raise `ConfigError` if a release would reject a revision that a deploy key has signed."""
    first = version_key(STAGED_RELEASES_VERSION)
    older = [each.version for each in offered if version_key(each.version) < first]
    staged = sorted(e.name for e in deployments if grants.is_release(e) and e.has_default_rollout)
    if older and staged:
        problem = (
            f"it cannot read the revision that a deploy key signed for {join_truncated(staged)}"
        )
        advice = "first deploy a change, or release an image, with an operator's key"
        raise ConfigError(f"cannot install {older[0]}: {problem}; {advice}")


class RebootInput(Struct, frozen=True, kw_only=True):
    """What the interruptions depend on."""

    nodes: Sequence[NodeRow]
    replicas: Sequence[ReplicaRow]
    deployments: Mapping[str, Deployment]
    voters: Mapping[str, Voters]


def find_impacts(fleet: RebootInput, rebooting: set[str], deadline: float) -> Iterator[Impact]:
    """Yield the interruptions that the reboots of these devices cause."""
    limit = deadlines.max_downtime(deadline, reboots=True)
    workloads = {(k, w.name): w for k, each in fleet.deployments.items() for w in each.workloads}
    sites = _online_devices_by_site(fleet)
    needed = {site: _essential_voters(fleet, site, sites[site]) for site in sites}
    rows = [
        (e, workloads[key])
        for e in fleet.replicas
        if (key := (e.deployment, e.workload)) in workloads
    ]
    image_volumes = {(e.name, v.slot) for e in fleet.nodes for v in e.volumes or () if v.from_image}
    with_data = {
        _colocation_group(fleet, row)
        for row, workload in rows
        if volumes.writable_mount_sources(workload) or (row.node, row.slot) in image_volumes
    }
    for row, workload in (each for each in rows if each[0].job is None):
        name = f"{row.deployment}/{row.replica}"
        has_data = _colocation_group(fleet, row) in with_data
        if row.node in rebooting and has_data and not workload.leader:
            yield Impact(node=row.node, kind="data", subject=name, max_seconds=limit)
        if workload.failover == "strict" or conditions.is_leader(row):
            for voter in sorted(rebooting.intersection(needed.get(row.site, ()))):
                yield Impact(node=voter, kind="strict", subject=name, max_seconds=limit)
    has_tunnels = len(sites) > 1 and bool(policy.fleet_wide_services(fleet.deployments))
    for site, members in sorted(sites.items()):
        direct = [each.name for each in members if each.state != "relayed"]
        if len(direct) == 1 and direct[0] in rebooting and (has_tunnels or len(members) > 1):
            yield Impact(node=direct[0], kind="gateway", subject=site, max_seconds=limit)


def find_unextended_restarts(fleet: RebootInput) -> set[str]:
    """Return the devices that may not extend their leases for a restart."""
    online = {each.id for each in fleet.nodes if _is_online(each)}
    incomplete_sites = {site for site, each in fleet.voters.items() if {*each.voters} - online}
    return {
        each.name
        for each in fleet.nodes
        if each.schema < schemas.OLDEST_SCHEMA or each.site in incomplete_sites
    }


def find_short_leases(fleet: RebootInput, restarting: set[str]) -> Iterator[str]:
    """Yield the replicas that a slow restart of the daemon on these devices would stop."""
    short = {
        (name, workload.name)
        for name, deployment in fleet.deployments.items()
        for workload in deployment.workloads
        if 0 < workload.required_lease < SLOW_RESTART
    }
    sites = _online_devices_by_site(fleet)
    needed = {site: _essential_voters(fleet, site, sites[site]) for site in sites}
    for row in fleet.replicas:
        devices = {row.node, *needed.get(row.site, ())}
        if devices & restarting and (row.deployment, row.workload) in short:
            yield f"{row.deployment}/{row.replica}"


def _is_online(node: NodeRow) -> bool:
    return node.reporting or node.state == "relayed"


def _online_devices_by_site(fleet: RebootInput) -> Mapping[str, list[NodeRow]]:
    sites = defaultdict[str, list[NodeRow]](list)
    for node in filter(_is_online, fleet.nodes):
        sites[node.site].append(node)
    return sites


def _colocation_group(fleet: RebootInput, row: ReplicaRow) -> tuple[str, str, str]:
    """Return a key that is equal for replicas that can only move together."""
    return (
        row.node,
        row.deployment,
        "" if fleet.deployments[row.deployment].together else row.replica,
    )


def _essential_voters(fleet: RebootInput, site: str, online: Sequence[NodeRow]) -> list[str]:
    """Return the online voters of a site if it has no majority without one of them."""
    voters = fleet.voters[site].voters if site in fleet.voters else ()
    names = [each.name for each in online if each.id in voters]
    return names if len(names) - 1 <= len(voters) // 2 else []


def format_plan(plan: UpgradePlan) -> list[str]:
    """Return the preview as lines for people."""
    lines = [f"upgrade {plan.target}:" if plan.is_changed else "no release has changed:"]
    for each in plan.releases:
        effect = "reboots" if each.reboots else "edge-node restarts"
        change = f"{pluralise(len(each.devices), 'device')}, Tutti "
        build = f" (release {each.release[:19]})" if each.version in each.from_versions else ""
        change += f"{join_truncated(each.from_versions)} → {each.version}{build}, "
        change += f"about {format_size(each.download_bytes)} to download, {effect}"
        summary = change if each.devices else "up to date"
        lines.append(f"  {each.system} ({each.architecture}): {summary}")
        if each.packages:
            lines.append(f"    changed packages: {join_truncated(each.packages)}")
        lines += _describe_debian_change(each)
        if any(version_key(old) > version_key(each.version) for old in each.from_versions):
            lines.append(f"warning: {each.version} is a downgrade for devices of {each.system}")
        lines += [f"warning: devices of {each.system} will lose {lost}" for lost in each.loses]
    lines += _warn_of_weaker_gate(plan.releases)
    if plan.first_wave:
        lines.append(f"  first wave: {join_truncated(plan.first_wave)}")
    for impact in plan.impacts:
        effect = {
            "data": f"{impact.subject} has data, so it is down",
            "strict": f"{impact.subject} (strict) loses its quorum and pauses",
            "gateway": f"site {impact.subject} loses its only gateway",
        }[impact.kind]
        limit = f"at most {format_duration(impact.max_seconds)} if the new system hangs"
        lines.append(f"  {impact.node}: {effect} during the reboot, {limit}")
    if names := join_truncated(plan.short_leases):
        risk = f"{names} (strict) will restart if edge-node takes longer to start than its lease"
        lines.append(f'warning: {risk}; set lease = "{SLOW_RESTART:g}s" to avoid that')
        lines.append(
            "  for a device that is not outdated, it is enough that all voters are online;"
            " the hub waits for that"
        )
    offline = join_truncated(plan.offline)
    if offline:
        lines.append(f"  offline, will upgrade later: {offline}")
    return [
        *lines,
        *format_limited_rollback(plan.limited_rollback),
        *format_left_out(plan.left_out),
    ]


def _describe_debian_change(change: ReleasePlan) -> Iterator[str]:
    if old := ", ".join(map(str, change.from_debian)):
        yield f"    Debian {old} → {change.debian}"
        risk = f"a device that commits Debian {change.debian} cannot go back to Debian {old}"
        yield f"warning: {risk}, even by `upgrade abort`; a failed trial still rolls back"


def _warn_of_weaker_gate(changes: Sequence[ReleasePlan]) -> Iterator[str]:
    versions = {version for each in changes for version in each.from_versions}
    old = sorted(e for e in versions if version_key(e) < version_key(SYNC_GATE_VERSION))
    if old and sum(len(each.devices) for each in changes) > 1:
        risk = "does not roll back for a failing volume sync or a single dead tunnel"
        advice = "if you use them, run `edgectl doctor` and `edgectl net ping` after the first wave"
        yield f"warning: an upgrade from {join_truncated(old)} {risk}; {advice}"


def format_limited_rollback(devices: Mapping[str, str]) -> Iterator[str]:
    """Yield the warnings for `UpgradePlan.limited_rollback`."""
    risk = "a system that fails before its initrd finds the disk will not roll back"
    advice = "try the release first on a device that somebody can reach"
    for certainty, cause in LIMITED_ROLLBACK_CAUSES.items():
        if names := join_truncated(sorted(k for k, v in devices.items() if v == certainty)):
            yield f"warning: {names}: {cause}, so {risk}; {advice}"


def format_left_out(reasons: Mapping[str, str]) -> list[str]:
    """Return one warning for each reason, with its devices."""
    names = defaultdict[str, list[str]](list)
    for name, reason in sorted(reasons.items()):
        names[reason].append(name)
    return [f"warning: cannot upgrade {join_truncated(v)}: {k}" for k, v in names.items()]
