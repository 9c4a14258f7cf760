"""Rules for secret rotation that devices, the hub and `edgectl` share.

A changed value in a site's record spreads in the same way. Among the names of secrets, its name is
its placeholder, such as ``@{port}``.
"""

from collections.abc import Iterable, Mapping
from typing import Literal

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload, conditions, substitution
from edge.model.conditions import HasConditions
from edge.secrets import secret_files, secret_values

FEATURE = "secret-rotation"
"""The feature flag of devices that rotate one replica at a time and report the result."""
MIN_BAKE_TIME = 2.0
"""Seconds that a replica must stay healthy at least; a program needs a moment to reject a value."""
DEFAULT_DEADLINE = 600.0
"""Seconds within which a replica must be healthy with a new value, without a ``[rollout]``."""

RotationState = Literal["waiting", "baking", "failed"]
REASON_PREFIXES: Mapping[RotationState, str] = {
    "waiting": "secret rotation pending: ",
    "baking": "secret rotation in progress: ",
    "failed": "secret rotation failed: ",
}
"""The hub parses these if a shortened report has no conditions, so they must not change."""
VALUE_REASON_PREFIXES: Mapping[RotationState, str] = {
    "waiting": "value change pending: ",
    "baking": "value change in progress: ",
    "failed": "value change failed: ",
}


def format_reason(state: RotationState, *details: str, is_value: bool = False) -> str:
    """Return the status reason of a replica in this state; ``is_value`` is for a site's value."""
    prefixes = VALUE_REASON_PREFIXES if is_value else REASON_PREFIXES
    return prefixes[state] + "; ".join(filter(None, details))


def value_name(key: str) -> str:
    return f"@{{{key}}}"


def keys_in(names: Iterable[str]) -> list[str]:
    """Return the keys of the sites' values among these names."""
    return sorted(name[2:-1] for name in names if name.startswith("@{"))


def reported_state(replica: HasConditions) -> RotationState | None:
    """Return a replica's rotation state, or None if it is not rotating."""
    if not replica.conditions:
        return None
    states = (e for e in REASON_PREFIXES if conditions.find(replica, conditions.ROTATION, e))
    return next(states, None)


def is_delayed_by_busy(replica: HasConditions) -> bool:
    """Return whether a ``busy`` probe is delaying a replica's secret rotation."""
    return conditions.find(replica, conditions.ROTATION, conditions.ROTATION_BUSY) is not None


def lacks_spare_copy(replica: HasConditions) -> bool:
    """Return whether a replica with ``leader`` cannot rotate until a missing copy is back."""
    return conditions.find(replica, conditions.ROTATION, conditions.ROTATION_COPIES) is not None


def failed_secrets(replica: HasConditions) -> list[str]:
    """Return the full names of the secrets with whose new values a replica fails.

    A site's values are listed in every state.
    """
    return conditions.find_value(replica, conditions.ROTATION, "secrets").split()


def isolated_site(failures: Iterable[tuple[str, HasConditions]]) -> str | None:
    """Return the site at which alone a rotation stops, given each failed replica with its site.

    Secrets that belong to one site or device say nothing about the others. A second failing site
    suggests a common mistake, which must not reach every site. A value of a site's record stops all
    sites, because one import can have the same mistake in every row.
    """
    sites = set()
    for site, replica in failures:
        names = failed_secrets(replica)
        is_shared = any(secret_values.secret_of(name) == name for name in names)
        if not names or is_shared or keys_in(names):
            return None
        sites.add(site)
    return sites.pop() if len(sites) == 1 else None


def is_staged(deployment: Deployment | None) -> bool:
    """Return whether a deployment's replicas get a new secret value in turn, not all at once."""
    rollout = deployment.rollout if deployment else None
    return rollout is not None and rollout.strategy != "all-at-once"


def paces_values(deployment: Deployment) -> bool:
    """Return whether a changed value goes to one site first; it does without ``[rollout]`` too."""
    return (deployment.rollout is None or is_staged(deployment)) and bool(value_keys(deployment))


def is_by_site(deployment: Deployment) -> bool:
    """Return whether a rotation goes site by site, so that a server's clients follow it at once."""
    has_site_waves = deployment.rollout is not None and deployment.rollout.waves_by == "site"
    has_site_secrets = any("site" in e.secrets_per.values() for e in deployment.workloads)
    return has_site_waves or has_site_secrets or bool(value_keys(deployment))


def bake_time(deployment: Deployment | None) -> float:
    """Return the seconds for which a replica must stay healthy with a new value."""
    rollout = deployment.rollout if deployment else None
    return max(MIN_BAKE_TIME, rollout.healthy_for if rollout else 0.0)


def deadline(deployment: Deployment | None) -> float:
    """Return the seconds within which a replica must become healthy with a new value."""
    rollout = deployment.rollout if deployment else None
    return rollout.progress_deadline if rollout else DEFAULT_DEADLINE


def services_with_secrets(deployment: Deployment) -> dict[str, Workload]:
    """Return the workloads that rotation affects, by name. A job reads its secrets at each run."""
    workloads = (secret_files.without_seeds(each) for each in deployment.workloads if each.secrets)
    return {e.name: replace(e, backup=None) for e in workloads if e.secrets and not e.run}


def value_keys(deployment: Deployment) -> dict[str, frozenset[str]]:
    """Return the keys that each service's container takes from its site's record, by workload."""
    keys = {e.name: substitution.container_keys(e) for e in deployment.workloads if not e.run}
    return {name: own for name, own in keys.items() if own}


def rotating_names(deployment: Deployment) -> dict[str, frozenset[str]]:
    """Return the short names of the secrets and the site's values that each service uses."""
    names = {name: frozenset(e.secrets) for name, e in services_with_secrets(deployment).items()}
    for name, keys in value_keys(deployment).items():
        names[name] = names.get(name, frozenset()).union(map(value_name, keys))
    return names


def recreates_container(workload: Workload) -> bool:
    """Return whether a new secret value needs a new container.

    A program reads its variables once, and a virtual machine gets its secrets when it boots. A
    world-readable secret is treated like an entry of `files`.
    """
    has_variables = any(target.startswith("$") for target in workload.secrets.values())
    is_readable = bool(secret_files.world_readable_secret_paths(workload))
    return bool(workload.disk) or has_variables or is_readable
