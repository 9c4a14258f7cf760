"""The secrets of a deployment, and the enrolled devices whose workloads may use them."""

from collections.abc import Iterable, Mapping

from edge import placement
from edge.documents import Deployment
from edge.encryption.labels import is_encrypted
from edge.encryption.workloads import requires_encryption
from edge.model import Workload
from edge.names import FACT_PREFIX
from edge.placement import slot_kinds
from edge.secrets import secret_values
from edge.status.recipient_choice import workloads_using_secret
from edge.tools.ctl.fleet.approval import EnrolledDevice


def devices_using_secret(
    deployment: Deployment,
    name: str,
    devices: Mapping[str, EnrolledDevice],
    running: Iterable[tuple[str, str]],
) -> set[str]:
    """Return the devices that run a workload with this secret and are still allowed to.

    ``devices`` is keyed by name; ``running`` has (workload, device) pairs.
    """
    consumers = {each.name: each for each in workloads_using_secret(deployment, name)}
    known = ((consumers[w], node) for w, node in running if w in consumers and node in devices)
    # The hub reports where workloads run, so it could name a plain device for one of a group.
    protected = {name for name, each in consumers.items() if requires_encryption(deployment, each)}
    return {
        node
        for workload, node in known
        if may_run_workload(workload, devices[node])
        if workload.name not in protected or is_encrypted(devices[node].labels)
    }


def per_device_workload_recipients(
    deployment: Deployment, name: str, devices: Iterable[EnrolledDevice]
) -> set[str]:
    """Return the devices that need a secret for a workload that runs on every matching device."""
    consumers = [*filter(slot_kinds.is_per_device, workloads_using_secret(deployment, name))]
    return {d.name for d in devices for workload in consumers if may_run_workload(workload, d)}


def may_run_workload(workload: Workload, device: EnrolledDevice) -> bool:
    """Return whether a device's operator-signed site and labels match a workload's selectors."""
    return placement.eligible(workload, site=device.site, labels=device.labels) is None


def self_reported_label_errors(deployment: Deployment) -> tuple[str, ...]:
    """Return an error for each workload with secrets that requires a device-reported label."""
    return tuple(
        f"{workload.name}: cannot hold secrets, because it requires {key}; "
        "any device could claim a `fact.` label, so use a label that you set instead"
        for workload in deployment.workloads
        if workload.all_secrets
        for key in sorted(_facts(workload))
    )


def secret_names(deployment: Deployment) -> tuple[str, ...]:
    """Return the short names of all secrets a deployment uses, sorted."""
    names = {name for workload in deployment.workloads for name in workload.all_secrets}
    return tuple(sorted(names))


def usable_values(deployment: Deployment, devices: Iterable[EnrolledDevice]) -> set[str]:
    """Return the full names of a deployment's fleet-wide values, and of those for these devices."""
    names = secret_values.fleet_wide_values(deployment.name, deployment.workloads)
    users = [each for each in deployment.workloads if any(each.all_secrets.values())]
    for device in devices:
        allowed = (each for each in users if may_run_workload(each, device))
        names |= secret_values.needed_values(deployment.name, allowed, device.site, device.name)
    return names


def _facts(workload: Workload) -> set[str]:
    keys = {*workload.require, workload.every.partition("=")[0]}
    return {key for key in keys if key.startswith(FACT_PREFIX)}
