"""The entry of the status file through which ``edge-node import`` follows the daemon."""

from collections.abc import Mapping
from typing import Any

from edge.bundles.layout import BundleError
from node.bundles.staging import ImportRecord


def encode_status(
    record: ImportRecord,
    states: Mapping[str, str],
    problem: str,
    *,
    has_copy: bool,
    is_obsolete: bool,
) -> dict[str, Any]:
    """Return the status file's entry on the progress of an offline bundle's import.

    ``states`` has each device's rollout state, such as ``updated``. ``has_copy`` is whether this
    device still stores its copy of the bundle. ``is_obsolete`` is whether the hub or a newer bundle
    has taken over.
    """
    return {
        "id": record.bundle,
        "attempt": record.attempt,
        "has_copy": has_copy,
        "is_superseded": is_obsolete,
        "problem": problem,
        "devices": states,
    }


def check_status(entry: Mapping[str, Any]) -> None:
    """Raise `BundleError` if the daemon will not finish the import."""
    if entry["problem"]:
        raise BundleError(entry["problem"])
    if entry["is_superseded"]:
        advice = "follow it with `edgectl rollout status`"
        raise BundleError(f"the hub or a newer bundle has taken over the rollout; {advice}")
