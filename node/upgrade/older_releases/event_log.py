"""Reads the faults of Tutti 0.3.0 from its event log, because its health snapshot has none."""

from collections.abc import Mapping, Sequence

from edge.status.older_releases import legacy_status
from edge.upgrades import releases
from node.device.event import Event
from node.upgrade.capabilities import REPLICATION_TEST
from node.upgrade.messages import NETWORK_KINDS

_PACKAGE_KINDS = frozenset({"nftables", "dns", "wireguard", REPLICATION_TEST})


def logged_faults(events: Sequence[Event]) -> dict[str, str]:
    """Return the faults that the last daemon in an event log has warned of."""
    first = max(_last_index(events, "started"), 0)
    while first and _is_startup_warning(events[first - 1]):
        first -= 1
    return {
        kind: event.text
        for event in events[first:]
        if event.subject == "network" and (kind := legacy_status.network_warning_kind(event.text))
    }


def logged_faults_before_trial(events: Sequence[Event]) -> dict[str, str]:
    """Return the faults of the daemon that began the last trial."""
    return logged_faults(events[: _last_index(events, "upgrading") + 1])


def lost_without_baseline(
    faults: Mapping[str, str], logged: Mapping[str, str], system: str
) -> dict[str, str]:
    """Return the faults that count against a release whose predecessor only ``logged`` its own.

    An image brings its programs and its firewall, so all of them must work. A package leaves the
    system as it was, and answers only for what the predecessor would have warned of.
    """
    if system == releases.PACKAGE_SYSTEM:
        # If the system lacks the program, the predecessor's warning may just have left the log.
        kinds = {each for each in faults.keys() & _PACKAGE_KINDS if f"{each}-test" not in faults}
    else:
        local = faults.keys() - NETWORK_KINDS - {"secrets-swap"}
        kinds = {each for each in local if not each.startswith("cgroup-")}
    return {kind: faults[kind] for kind in sorted(kinds - logged.keys())}


def _is_startup_warning(event: Event) -> bool:
    """Return whether a daemon emits this event before its ``started``."""
    return event.subject in {"cdi", "kernel"} or legacy_status.is_missing_table_warning(event.text)


def _last_index(events: Sequence[Event], kind: str) -> int:
    return max((index for index, each in enumerate(events) if each.kind == kind), default=-1)
