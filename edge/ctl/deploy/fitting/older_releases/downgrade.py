"""Converts a Compose deployment for a fleet whose hub or devices still run Tutti 0.2.0.

The Compose converter emits manifest keys that 0.2.0 cannot read. Each step replaces one of them
with what 0.2.0 did for the same file, and returns what is lost. A step never turns a secret into
plain text: the hub reports the versions, and could misreport them.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

from msgspec.structs import replace

from edge import placement
from edge.ctl.build import hub_images
from edge.ctl.compose import privileges
from edge.ctl.deploy.fitting.compose_fitting import collect_warnings
from edge.ctl.deploy.fitting.older_releases import mount_downgrade
from edge.documents import schemas
from edge.errors import ConfigError
from edge.model import Workload
from edge.placement import NodeView, cdi
from edge.secrets import secret_files
from edge.util.text_utils import join_truncated

COMPOSE_SCHEMA = 11
"""The schema version that added the fields which the steps remove."""
COMPATIBILITY_VARIABLE = "EDGE_COMPATIBLE_WITH"
OLD_RELEASE = "0.2.0"
FORCED_SETTING = f"{COMPATIBILITY_VARIABLE}={OLD_RELEASE}"
OLD_ALIASES_MAX = 16
Step = Callable[[Workload], tuple[Workload, str]]
"""Returns the workload without one new field, and what is lost ("" if nothing worth a warning)."""


def _without_new_health_settings(workload: Workload) -> tuple[Workload, str]:
    health = workload.health
    if health is None:
        return workload, ""
    if health.from_image:  # 0.2.0 would kill the container if it failed
        return replace(workload, health=None), "the image's HEALTHCHECK is not run"
    loss = "" if health.restart else "an unhealthy container is restarted"
    return replace(workload, health=replace(health, restart=True, start_interval=0.0)), loss


def _without_busy_probe(workload: Workload) -> tuple[Workload, str]:
    if workload.busy is None or workload.busy.updates:  # the latter is refused, and not dropped
        return workload, ""
    return replace(workload, busy=None), "cannot delay a reboot"


def _without_deploy_keys(workload: Workload) -> tuple[Workload, str]:
    loss = "its deploy keys cannot release it" if workload.deploy_keys else ""
    return replace(workload, deploy_keys=(), deploy_key_uploads=False), loss


def _without_start_conditions(workload: Workload) -> tuple[Workload, str]:
    needs = tuple(e.removesuffix(":started").removesuffix(":optional") for e in workload.needs)
    loss = "starts only when its dependencies are healthy or have finished"
    return replace(workload, needs=needs), loss if needs != workload.needs else ""


def _without_networks(workload: Workload) -> tuple[Workload, str]:
    aliases = workload.aliases[:OLD_ALIASES_MAX] if workload.serves else ()
    loss = "reachable only while healthy, on the ports in `expose`, `ports` or the image's EXPOSE"
    if set(workload.networks) - {"default"}:
        loss += ", but from all networks"
    if len(workload.aliases) > OLD_ALIASES_MAX:
        loss += f", and by the first {OLD_ALIASES_MAX} aliases"
    return replace(workload, networks=(), aliases=aliases), loss if workload.networks else ""


def _without_internal(workload: Workload) -> tuple[Workload, str]:
    loss = "can reach the LAN and the internet, although its networks are internal"
    return replace(workload, internal=False), loss if workload.internal else ""


def _without_seeds(workload: Workload) -> tuple[Workload, str]:
    has_contents = any(folder.entries or folder.archive for folder in workload.seeds.values())
    loss = "a new volume starts without the contents of its folder" if has_contents else ""
    return secret_files.without_seeds(workload), loss


def _without_device_host_name(workload: Workload) -> tuple[Workload, str]:
    if "@{" not in workload.hostname:
        return workload, ""
    return replace(workload, hostname=""), "the host name does not contain the device's name"


def _without_log_forwarding(workload: Workload) -> tuple[Workload, str]:
    loss = "logs are not forwarded" if workload.logs_from or workload.logs_to else ""
    return replace(workload, logs_from=(), logs_to=()), loss


STEPS: tuple[Step, ...] = (
    _without_device_host_name,
    _without_seeds,
    privileges.downgrade_capabilities,
    _without_networks,
    _without_internal,
    _without_new_health_settings,
    _without_busy_probe,
    _without_deploy_keys,
    _without_log_forwarding,
    _without_start_conditions,
    mount_downgrade.without_mounts,
    mount_downgrade.without_permissions,
    mount_downgrade.without_created_folders,
    mount_downgrade.without_timezone,
    hub_images.without_via_hub,
)


def downgrade_workloads(
    workloads: Iterable[Workload], steps: Sequence[Step] = STEPS
) -> tuple[tuple[Workload, ...], tuple[str, ...]]:
    """Return the workloads as 0.2.0 can read them, and one ``web, db: …`` line for each loss."""
    downgraded = []
    for original in workloads:
        workload = original
        losses = []
        for step in steps:
            workload, loss = step(workload)
            losses.append(loss)
        downgraded.append((workload, losses))
    return collect_warnings(downgraded)


def is_forced(environment: Mapping[str, str]) -> bool:
    """Return whether the operator asks for deployments that 0.2.0 can read, on any fleet."""
    release = environment.get(COMPATIBILITY_VARIABLE, "")
    if release not in {"", OLD_RELEASE}:
        problem = f"{COMPATIBILITY_VARIABLE}={release!r} is not supported"
        raise ConfigError(f"{problem}; set it to {OLD_RELEASE}, or unset it")
    return bool(release)


def check_readable(name: str, workloads: Iterable[Workload]) -> None:
    """Raise if a workload has a field that 0.2.0 cannot read."""
    for workload in workloads:
        number, field = schemas.required_schema(workload)
        if number >= COMPOSE_SCHEMA:
            raise unreadable_error(f"{name}/{workload.name}", field)


def unreadable_error(subject: str, field: str) -> ConfigError:
    """Return the error for a setting that a forced downgrade cannot convert."""
    problem = f"{subject}: Tutti {OLD_RELEASE} cannot read `{field}`"
    return ConfigError(f"{problem}; remove that setting, or unset {COMPATIBILITY_VARIABLE}")


def outdated_devices(
    workloads: Sequence[Workload],
    nodes: Sequence[NodeView],
    placed: Iterable[tuple[str, str]],
    *,
    is_together: bool,
) -> list[str]:
    """Return the devices that run or could run a deployment, and are too old to read it.

    ``placed`` has the workload and the device of each current replica.
    """
    replicas = list(placed)
    hosts: set[str] = set()
    for workload in workloads:
        group = workloads if is_together else (workload,)
        eligible = {node.name for node in nodes if all(_is_eligible(w, node) for w in group)}
        own = [node for name, node in replicas if is_together or name == workload.name]
        is_placed = len(own) >= (1 if is_together else workload.replicas)
        can_move = workload.failover != "none" or bool(workload.every or workload.scale)
        stays = is_placed and not can_move and eligible.issuperset(own)
        candidates = {*own} if stays else eligible
        if workload.publish == "site":  # every device of the site opens the ports
            sites = {node.site for node in nodes if node.name in candidates}
            candidates = {node.name for node in nodes if node.site in sites}
        hosts.update(candidates)
    return sorted(n.name for n in nodes if n.name in hosts and 0 < n.schema < COMPOSE_SCHEMA)


def _is_eligible(workload: Workload, node: NodeView) -> bool:
    if any(name not in node.devices for name in cdi.select_names(workload.devices)):
        return False
    return placement.eligible(workload, site=node.site, labels=node.labels) is None


def format_warnings(name: str, machines: Sequence[str], losses: Iterable[str]) -> list[str]:
    """Return the warnings for a downgraded deployment: the machines to upgrade, and the losses."""
    problem = f"Tutti on {join_truncated(machines)} is too old to run {name} as Compose would"
    return [f"warning: {problem}; upgrade, then deploy again", *(f"  {each}" for each in losses)]


def format_forced_warnings(name: str, losses: Iterable[str]) -> list[str]:
    """Return the warnings for a deployment that is downgraded at the operator's request."""
    problem = f"{FORCED_SETTING} is set, so {name} does not run as Compose would"
    return [f"warning: {problem}", *(f"  {each}" for each in losses)]
