"""Chooses the failover mode of a Compose project, and whether its services share a device.

Compose services do not fail over by default, because their file assumes one machine. With
``replicate``, and in a stack file, they get the manifest's default.
"""

from collections.abc import Collection, Iterator, Mapping

from edge.util.text_utils import join_truncated

Table = dict[str, object]
COLOCATION_KEYS = ("every", "failover", "rejoin")


def can_share_device(tables: Collection[Table], keys: Collection[str] = COLOCATION_KEYS) -> bool:
    """Return whether services have the same replica count, and the same value for these keys."""
    if any("every" in each and each.get("replicas", 1) != 1 for each in tables):
        return False  # the replicas of a site are spread over its devices
    if any(each.get("leader", False) is not False for each in tables):
        return False
    if all(each.get("every") == "site" for each in tables):
        keys = (*keys, "sites")  # a group runs only at the sites that its members have in common
    return len({repr([each.get("replicas", 1), *map(each.get, keys)]) for each in tables}) == 1


def with_default_failover(
    tables: Mapping[str, Table], explicit: Collection[str], together: object
) -> dict[str, Table]:
    """Return the workload tables with the failover mode that replication or a group implies.

    ``explicit`` names the workloads that set ``failover`` under ``x-edge``. ``together`` is the
    project's own setting, or None. Services that share a device get the same mode, because
    different modes would separate them.
    """
    active = (tables[name] for name in explicit if tables[name].get("replicas") != 0)
    strict = [each for each in active if each["failover"] == "strict"]
    if strict and together is True:
        return _as_strict_group(tables, explicit, strict)
    replicated = {name for name, e in tables.items() if _has_standbys(e.get("replicate", False))}
    if not replicated:
        return dict(tables)
    if together is None:
        together = can_share_device(tables.values(), ("every", "rejoin"))
    modes = {str(tables[name]["failover"]) for name in explicit}
    is_one_unit = together and len(modes) <= 1 and "strict" not in modes
    mode = min(modes, default="available") if is_one_unit else "available"
    changed = (set(tables) if is_one_unit else replicated) - set(explicit)
    return {name: e | {"failover": mode} if name in changed else e for name, e in tables.items()}


def describe_inherited_mode(
    tables: Mapping[str, Table], explicit: Collection[str]
) -> Iterator[str]:
    """Yield a warning if a group's data gets a weaker mode, which only another service sets."""
    replicated = [name for name, e in tables.items() if _has_standbys(e.get("replicate", False))]
    if not replicated or any(name in explicit for name in replicated):
        return
    for mode in {str(tables[name]["failover"]) for name in explicit} - {"strict"}:
        names = join_truncated(replicated)
        yield (
            f"`failover: {mode}` of {join_truncated(explicit)} also applies to {names} and its"
            f" data, because the services share a device; write `failover` in {names} too"
        )


def without_implied_failover(
    tables: Mapping[str, Table], explicit: Collection[str]
) -> dict[str, Table]:
    """Omit the mode of the services that may fail over, so that the deploy chooses a safe one."""
    return {
        name: {key: value for key, value in table.items() if key != "failover"}
        if name not in explicit and table["failover"] == "available"
        else table
        for name, table in tables.items()
    }


def _has_standbys(replicate: object) -> bool:
    return replicate.get("copies") != 0 if isinstance(replicate, dict) else replicate is not False


def _as_strict_group(
    tables: Mapping[str, Table], explicit: Collection[str], strict: Collection[Table]
) -> dict[str, Table]:
    """Give the services without a failover mode the settings of the ``strict`` ones."""
    keys = ("lease", "rejoin")
    shared = {key: each[key] for each in strict for key in keys if key in each}
    return {
        name: table if name in explicit else shared | table | {"failover": "strict"}
        for name, table in tables.items()
    }
