"""The causes for which a device that is online cannot do its work, and their remedies.

A device decides this itself (`node.device.sickness`), and reports it as a `DeviceProblem`. Its
neighbours pass the cause on to the hub, because a device with a hung disk cannot report.
"""

from collections.abc import Iterable
from enum import StrEnum

from edge.model import DeviceProblem

SICK_PROBLEM_PREFIX = "sick:"
"""Begins the kind of a sick device's problem. The `Cause` follows."""
RECOVERING_PROBLEM = "recovering"
"""The kind of the limitation that a device reports for some time after its sickness has ended."""


class Cause(StrEnum):
    """Why a device is sick. Of several causes, the first in this list is reported."""

    READ_ONLY_DISK = "read-only-disk"
    DISK_ERROR = "disk-error"
    HUNG_DISK = "hung-disk"
    HUNG_DAEMON = "hung-daemon"
    PLAIN_FOLDER = "plain-folder"
    """A folder of an encrypted device has lost its encryption."""
    LOCKED = "locked"
    TUNNELS = "tunnels"
    PODMAN = "podman"
    """The only cause with which replicas that still work stay on the device."""


DISK_CAUSES = frozenset({Cause.READ_ONLY_DISK, Cause.DISK_ERROR, Cause.HUNG_DISK})
HUNG_CAUSES = frozenset({Cause.HUNG_DISK, Cause.HUNG_DAEMON})
"""The causes with which a device neither finishes its work nor reports an error."""
_REBOOT = "`edgectl node reboot {node}`"
_REPLACE_DISK = "if it happens again, replace its disk and run `edgectl node replace {node}`"
_REINSTALL = "if it stays broken, reinstall the device and run `edgectl node replace {node}`"
_TEXTS: dict[str, tuple[str, str]] = {
    Cause.READ_ONLY_DISK: (
        "its disk has become read-only",
        f"run {_REBOOT}; {_REPLACE_DISK}",
    ),
    Cause.DISK_ERROR: (
        "its disk fails with I/O errors",
        f"run {_REBOOT}; {_REPLACE_DISK}",
    ),
    Cause.HUNG_DISK: ("its disk does not respond", f"power-cycle {{node}}; {_REPLACE_DISK}"),
    Cause.HUNG_DAEMON: (
        "edge-node is blocked, probably by its disk",
        "power-cycle {node} unless it recovers within five minutes",
    ),
    Cause.PLAIN_FOLDER: (
        "it runs nothing, because a folder that must be encrypted is missing or plain",
        (
            "undo the change to that folder or to Podman's storage.conf, or reinstall the device"
            " and run `edgectl node replace {node}`"
        ),
    ),
    Cause.LOCKED: (
        "its disk is locked",
        (
            "nothing was deleted; if {node} is in place, run `edgectl node unlock {node}`;"
            " if it was stolen, run `edgectl node revoke {node}`"
        ),
    ),
    Cause.TUNNELS: (
        "its WireGuard tunnels fail, although its neighbours reach each other",
        "allow WireGuard's UDP port in the firewall of {node}; see `edgectl net links`",
    ),
    Cause.PODMAN: (
        "Podman does not work",
        f"see `edgectl logs --system {{node}}`, then run {_REBOOT}; {_REINSTALL}",
    ),
}
_UNKNOWN_TEXTS = ("it cannot run containers", "see `edgectl logs --system {node}`")


def describe(cause: str, node: str, detail: str = "") -> DeviceProblem:
    """Return the `DeviceProblem` that explains why the device ``node`` is sick, with a remedy.

    An unknown ``cause``, such as one that a later release reports, gets a generic text.
    """
    summary, advice = _TEXTS.get(cause, _UNKNOWN_TEXTS)
    return DeviceProblem(
        kind=f"{SICK_PROBLEM_PREFIX}{cause}",
        summary=f"{summary} ({detail})" if detail else summary,
        advice=advice.format(node=node),
    )


def can_save(cause: str) -> bool:
    """Return whether a device can store documents and votes; ``cause`` is "" if it is not sick."""
    return cause in {"", Cause.PLAIN_FOLDER, Cause.LOCKED, Cause.PODMAN, Cause.TUNNELS}


def find_problem(problems: Iterable[DeviceProblem]) -> DeviceProblem | None:
    """Return the problem with which a device reports that it is sick, if there is one."""
    for problem in problems:
        if problem.kind.startswith(SICK_PROBLEM_PREFIX):
            return problem
    return None


def cause_of(problem: DeviceProblem) -> str:
    """Return the cause of a sick device's problem."""
    return problem.kind.removeprefix(SICK_PROBLEM_PREFIX)
