"""Fleet health rules and thresholds that `edgectl doctor` and the hub's alerts share.

`doctor` applies them itself, because an older hub raises no alerts and an alert starts
only after a delay.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from edge.api.blobs import RELEASE_USERS, ImageStore
from edge.api.hub import HubStorage
from edge.text_utils import join_truncated
from edge.units import DAY, MIB, format_size

SHORT_LIFETIME_MAX = 7 * DAY
"""Links and join tokens that last no longer than this are meant to expire, and raise no alert."""
KEY_EXPIRY_WARNING_SECONDS = 30 * DAY
"""How long before an operator's key expires the warning starts."""
IMAGE_STORE_LOW_FRACTION = 0.1
CLOCK_SKEW_MAX = 60.0
"""Seconds by which a device's clock may be wrong before a warning.

Join tokens tolerate five minutes, but comparing logs across devices needs more accuracy.
"""
CLOCK_SYNC_COMMAND = "timedatectl set-ntp true"
DISK_LOW_FRACTION, DISK_LOW_MAX_BYTES, DISK_LOW_MIN_BYTES = 0.10, 1024 * MIB, 160 * MIB
"""The low disk space threshold: 10 % of the disk, but between 160 MiB and 1 GiB.

The minimum is a typical image plus the 64 MiB that `edge.disk_space` reserves.
"""
HUB_DISK_FULL_BYTES = MIB
"""With less free space, small writes may still fit into the hub's database, but not for long."""
HUB_DISK_ADVICE = "on the hub: free space on the disk of its state folder"


class Diagnosis(NamedTuple):
    """A one-line summary of a problem, and the command or step that fixes it."""

    summary: str
    advice: str


def check_operator_key_expiry(operator: str, seconds_left: float) -> Diagnosis | None:
    """Return a diagnosis if the operator's key has expired or expires soon."""
    if seconds_left > KEY_EXPIRY_WARNING_SECONDS:
        return None
    return Diagnosis(
        f"the key of operator {operator} {format_expiry(seconds_left)}",
        f"edgectl operator renew {operator}, on the machine with the root key",
    )


def diagnose_lapsed_revocations(problem: str) -> Diagnosis:
    """Return the diagnosis for a revocation list whose signer was removed or has expired."""
    return Diagnosis(
        f"new devices and operators reject the revocation list: {problem}",
        "sign it again: create a join token, then revoke it with `edgectl token revoke`",
    )


def diagnose_lapsed_devices(operator: str) -> Diagnosis:
    """Return the diagnosis for device and site documents of a removed or expired operator."""
    return Diagnosis(
        f"a removed or expired key of {operator} signed join tokens, approvals, site settings or "
        "rollout commands in use; new devices reject them, and failover and replication can fail",
        f"edgectl operator countersign {operator}",
    )


def diagnose_missed_deletion(name: str, devices: Sequence[str]) -> Diagnosis:
    """Return the diagnosis for a deletion that devices reject because its signer has lapsed."""
    return Diagnosis(
        f"{name} was deleted, but can still run on {join_truncated(devices)}: "
        "the key that signed the deletion was removed or has expired",
        f"edgectl delete {name}",
    )


def diagnose_missing_secret(name: str) -> Diagnosis:
    """Return the diagnosis for a secret that a workload uses but that is not set."""
    advice = f"edgectl secret set {name} --from-file FILE"
    return Diagnosis(f"secret {name} is used, but the hub has no value for it", advice)


def low_disk_space_advice(device: str) -> str:
    """Return the advice for a device that is low on disk space."""
    return f"see what uses the space: `edgectl volumes --on {device}`, or `podman system df` there"


def low_disk_threshold(total: int) -> float:
    """Return the free bytes below which a disk of ``total`` bytes is low on space."""
    return max(min(total * DISK_LOW_FRACTION, DISK_LOW_MAX_BYTES), DISK_LOW_MIN_BYTES)


def check_hub_writes(storage: HubStorage) -> Diagnosis | None:
    """Return a diagnosis if the hub's disk is full or its last database write failed."""
    if storage.disk_total and storage.disk_free < HUB_DISK_FULL_BYTES:
        return Diagnosis("the hub cannot store changes: its disk is full", HUB_DISK_ADVICE)
    if storage.write_error:
        advice = "on the hub: journalctl -u edge-hub; workloads keep running meanwhile"
        return Diagnosis(f"the hub cannot store changes: {storage.write_error}", advice)
    return None


def check_hub_disk(storage: HubStorage, margin: float = 1.0) -> Diagnosis | None:
    """Return a diagnosis if the hub has less than ``margin`` times the low disk threshold free."""
    free = storage.disk_free
    total = storage.disk_total
    if not total or free >= low_disk_threshold(total) * margin:
        return None
    return Diagnosis(
        f"the hub's disk has {free // MIB} of {total // MIB} MiB left", HUB_DISK_ADVICE
    )


def check_image_store(store: ImageStore, margin: float = 1.0) -> Diagnosis | None:
    """Return a diagnosis if the hub stores images and has little room for more."""
    total = store.used + store.free
    if not store.images or store.free > total * IMAGE_STORE_LOW_FRACTION * margin:
        return None
    remedy = "raise blobs_max in hub.toml" if total >= store.limit else "free disk space on the hub"
    return Diagnosis(
        f"the hub's image store has room for only {format_size(store.free)} more",
        f"edgectl get images; delete unused deployments, or {remedy}",
    )


def check_missing_images(store: ImageStore) -> dict[str, Diagnosis]:
    """Return a diagnosis for each image of a current revision that the hub lacks, by image ID."""
    return {
        row.image_id: Diagnosis(
            f"the hub lacks release {row.image} ({row.architecture}) of the newest upgrade",
            "run the same `edgectl upgrade` again, to upload it",
        )
        if row.used_by[-1].deployment in RELEASE_USERS
        else Diagnosis(
            f"the hub lacks image {row.image} ({row.architecture}) of {row.used_by[-1].deployment}",
            "edgectl push FILE, or edgectl push --from NODE with a device that runs it",
        )
        for row in store.images
        if row.current and row.used_by and not row.stored
    }


def unreachable_sites(devices: Iterable[tuple[str, str]]) -> list[str]:
    """Return the sites where no device is left to report, given each device's site and state.

    The hub cannot tell a power cut from a broken uplink, so their replicas may be down.
    """
    states: dict[str, set[str]] = {}
    for site, state in devices:
        states.setdefault(site, set()).add(state)
    ignored = {"dead", "leaving", "pending", "revoked"}
    return sorted(site for site, seen in states.items() if seen - ignored == {"offline"})


def format_expiry(seconds_left: float) -> str:
    """Describe an expiry in whole days, so that an alert's text rarely changes."""
    if seconds_left <= 0:
        return "has expired"
    days = int(seconds_left // DAY)
    return f"expires in {days} days" if days > 1 else "expires within two days"
