"""Fleet health rules and thresholds that `edgectl doctor` and the hub's alerts share.

`doctor` applies them itself, because an older hub raises no alerts and an alert starts
only after a delay.
"""

from typing import NamedTuple

DAY = 86_400.0
KEY_EXPIRY_WARNING_SECONDS = 30 * DAY
"""How long before an operator's key expires the warning starts."""
CLOCK_SKEW_MAX = 60.0
"""Seconds by which a device's clock may be wrong before a warning.

Join tokens tolerate five minutes, but comparing logs across devices needs more accuracy.
"""
CLOCK_SYNC_COMMAND = "timedatectl set-ntp true"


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


def diagnose_missing_secret(name: str) -> Diagnosis:
    """Return the diagnosis for a secret that a workload uses but that is not set."""
    advice = f"edgectl secret set {name} --from-file FILE"
    return Diagnosis(f"secret {name} is used but was never set", advice)


def low_disk_space_advice(device: str) -> str:
    """Return the advice for a device that is low on disk space."""
    return f"run `podman system df -v` on {device} to see what uses the space"


def format_expiry(seconds_left: float) -> str:
    """Describe an expiry in whole days, so that an alert's text rarely changes."""
    if seconds_left <= 0:
        return "has expired"
    days = int(seconds_left // DAY)
    return f"expires in {days} days" if days > 1 else "expires within two days"
