"""Finds the backup settings of a set of volumes, and describes the container that runs restic."""

from collections.abc import Iterable, Iterator

from edge.model import Backup, Workload, substitution
from edge.model.substitution import LabelledDevice
from edge.model.workloads import BACKUP_REPOSITORY_VARIABLE
from edge.secrets import secret_values

OLD_PASSWORD_WARNING = (
    "but the repository keeps its old one; backups and restores fail until you add the new"  # noqa: S105
    " password with `restic key add`, which needs the old one (see `edgectl secret export`)"
)


def password_secrets(deployment: str, workloads: Iterable[Workload]) -> set[str]:
    """Return the secrets that hold the workloads' backup passwords, as ``deployment/secret``."""
    return {f"{deployment}/{each.backup.password_secret}" for each in workloads if each.backup}


def access_settings(backup: Backup, site: str, node: str) -> object:
    """Return the settings that a device needs to open a backup repository, as one opaque value.

    `edgectl` compares this value between revisions, to find the repositories to test again.
    """
    password = (backup.password_secret, backup.secrets_per)
    tables = backup.value_tables
    by_node = {key: each.node[node] for key, each in tables.items() if node in each.node}
    values = substitution.site_texts(tables, site) | by_node
    login = (backup.env, backup.secrets, backup.files)
    return backup.repository, values, password, login, backup.calls


def find_owner(unit: Iterable[Workload]) -> Workload | None:
    """Return the workload that has the ``backup`` table, among workloads that share data."""
    return next((each for each in unit if each.backup), None)


def with_helpers(workloads: Iterable[Workload]) -> Iterator[Workload]:
    """Yield each workload and, if it has ``backup``, a `Workload` for its restic container."""
    for workload in workloads:
        yield workload
        if helper := workload.backup_helper:
            yield helper


def helper_on_device(owner: Workload, device: LabelledDevice) -> Workload:
    """Return the settings of the restic container that backs up ``owner`` on one device.

    Its ``@{key}`` placeholders are filled in for that device. A secret that differs by site or
    device is named by the value that this device uses.
    """
    helper = owner.backup_helper
    assert helper is not None  # noqa: S101 - an invariant
    helper = substitution.workload_on_device(helper, device)
    return secret_values.resolve_secrets(helper, device.site, device.name)


def repository_on_device(owner: Workload, device: LabelledDevice) -> str:
    """Return the address of the repository that a device uses."""
    return helper_on_device(owner, device).env[BACKUP_REPOSITORY_VARIABLE]


def missing_placeholder(owner: Workload, device: LabelledDevice) -> str:
    """Return the first ``@{key}`` in a workload's ``backup`` that has no value on a device.

    The result is the key alone, or "" if every placeholder has a value.
    """
    helper = owner.backup_helper
    if helper is None:
        return ""
    known = substitution.device_values(helper, device)
    return next((key for key in helper.values if key not in known), "")
