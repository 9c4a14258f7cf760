"""Parses a workload's ``leader`` key, and rejects workloads that cannot elect a leader."""

from collections.abc import Iterator, Sequence

from edge.errors import ManifestError
from edge.manifest import scalars
from edge.manifest.fields import Place, TomlTable, toml_keys_of_struct
from edge.manifest.readers import LEASE_DURATION_RANGE
from edge.model import Leader, Workload
from edge.model.workloads import MIN_COPIES_MAX
from edge.placement import slot_kinds

LEADER_KEYS = {
    **toml_keys_of_struct(Leader),
    "copies": "each device that `every` selects has a copy; see `min_copies`",
    "ttl": "write `lease`",
}


def read_leader(table: TomlTable) -> Leader | None:
    """Return a workload's leader election settings, None if it has none."""
    value = table.content.get("leader", False)
    default = Leader()
    if isinstance(value, bool):
        return default if value else None
    if not isinstance(value, dict):
        advice = 'write leader = true, or leader = { lease = "4s" }'
        raise table.error("leader", f"cannot use {scalars.quote_value(value)}: {advice}")
    inner = table.subtable("leader", LEADER_KEYS)
    return Leader(
        lease=inner.read_seconds("lease", LEASE_DURATION_RANGE, default.lease),
        min_copies=inner.read("min_copies", scalars.int_parser(1, MIN_COPIES_MAX), 0),
    )


def check_leaders(workloads: Sequence[Workload], root: TomlTable, *, is_together: bool) -> None:
    """Raise `ManifestError` if a workload's ``leader`` conflicts with other settings.

    Examples are ``together = true``, ``replicate`` and the rollout strategy ``all-at-once``.
    """
    for workload in (each for each in workloads if each.leader):
        at = root.place.at("workload", workload.name)
        if is_together:
            problem = "cannot use `leader` with together = true"
            advice = "remove `together`; other workloads reach the leader by its name"
            raise at.at("leader").error(f"{problem}: {advice}")
        rollout = root.content.get("rollout")
        if isinstance(rollout, dict) and rollout.get("strategy") == "all-at-once":
            problem = f"cannot restart all replicas of {workload.name} at once, because of `leader`"
            raise root.place.at("rollout", "strategy").error(f'{problem}: write "rolling"')
        for error in _workload_errors(workload, at):
            raise error


def _workload_errors(workload: Workload, at: Place) -> Iterator[ManifestError]:
    if workload.replicate:
        problem = "cannot use both `leader` and `replicate`"
        advice = "with `leader`, the program replicates its own data, so remove one of them"
        yield at.at("leader").error(f"{problem}: {advice}")
    if workload.run or workload.disk:
        kind = "a job" if workload.run else "a virtual machine"
        yield at.at("leader").error(f"cannot elect a leader for {kind}: remove `leader`")
    if not slot_kinds.is_per_device(workload):
        problem = "cannot elect a leader among replicas that can move or share a device"
        advice = 'write every = "role=db" for the devices with that label, or every = "*"'
        if workload.replicas > 1 or workload.scale:
            advice += ", and remove `replicas`"
        yield at.at("every" if workload.every else "leader").error(f"{problem}: {advice}")
    if workload.order == "start-first":
        problem = "cannot run an old and a new replica on one device with `leader`"
        yield at.at("order").error(f"{problem}: remove `order`")
