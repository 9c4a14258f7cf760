"""The two readings of a Compose file: that of Tutti 0.2.0, and that of 0.3.0 and later.

A deployment keeps the reading that it was deployed with. Those releases recorded none, so it is
inferred from the defaults that they signed. Where that would be wrong, a `Workload.prefer` label
records it: every release can read that, and every command that edits a revision carries it along.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from edge.ctl.compose import privileges
from edge.model import ROOT_CAPABILITIES, Resources, Workload

LEGACY = "0.2.0"
CURRENT = "0.3.0"
KEY = "read_as"
"""The key of the top-level ``x-edge`` that chooses a reading."""
LABEL = "tutti.read-as"


def revision_reading(workloads: Sequence[Workload]) -> str:
    """Return the reading of a revision; `CURRENT` if there is none, or it is from a manifest."""
    for workload in workloads:
        if workload.prefer.get(LABEL) in {LEGACY, CURRENT}:
            return workload.prefer[LABEL]
    if any(e.networks or e.mounts or e.seeds or e.security.root_capabilities for e in workloads):
        return CURRENT
    is_compose = any(not each.init or _has_legacy_capabilities(each) for each in workloads)
    return LEGACY if is_compose and sum(map(_legacy_score, workloads)) > 0 else CURRENT


def with_reading(workloads: tuple[Workload, ...], reading: str) -> tuple[Workload, ...]:
    """Return workloads for which `revision_reading` returns ``reading``."""
    if reading == CURRENT == revision_reading(workloads):
        return workloads
    return tuple(replace(each, prefer=each.prefer | {LABEL: reading}) for each in workloads)


def format_setting(reading: str) -> str:
    """Return the advice that chooses a reading."""
    return f"write `x-edge: {{ {KEY}: {reading} }}` at the top of the Compose file"


def format_notes(reading: str, differences: Sequence[str]) -> tuple[str, ...]:
    """Return the notes of a plan. ``differences`` describe what 0.2.0 does with the file."""
    if reading == CURRENT or not differences:
        return ()
    listed = "; ".join(differences)
    note = f"this deployment keeps the behaviour of Tutti {LEGACY}: {listed}"
    advice = f"For the same in a new deployment, {format_setting(LEGACY)}"
    return (f"{note}. {advice}; for today's behaviour, write {CURRENT} there",)


def _has_legacy_capabilities(workload: Workload) -> bool:
    return privileges.CAPABILITIES_OF_0_2.issubset(workload.security.capabilities)


def _legacy_score(workload: Workload) -> int:
    """Count the defaults of 0.2.0, minus those that 0.3.0 signs even for older machines.

    No single one decides, because a file can override each.
    """
    security = workload.security
    has_ping = workload.sysctls.get(privileges.PING_SYSCTL) == privileges.PING_GROUPS
    legacy = (
        not has_ping and workload.network == "bridge",
        workload.resources.pids == Resources().pids,
        _has_legacy_capabilities(workload) and not security.privileges,
    )
    current = (
        has_ping,
        workload.resources.pids in {privileges.DEFAULT_PIDS, privileges.UNLIMITED_PIDS},
        security.privileges,
        set(ROOT_CAPABILITIES).issubset(security.capabilities),
    )
    return sum(legacy) - sum(current)
