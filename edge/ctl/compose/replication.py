"""Chooses the failover mode of a Compose project in which a service sets ``replicate``.

Compose services do not fail over by default, because their data would stay behind. With
``replicate`` it does not, so they get the manifest's default.
"""

from collections.abc import Collection, Mapping

Table = dict[str, object]


def with_default_failover(
    tables: Mapping[str, Table], explicit: Collection[str], together: object
) -> dict[str, Table]:
    """Return the workload tables with the failover mode that replication implies.

    ``explicit`` names the workloads that set ``failover`` under ``x-edge``. ``together`` is the
    project's own setting, or None. Services that share a device get the same mode, because
    different modes would separate them.
    """
    replicated = {name for name, e in tables.items() if e.get("replicate", False) is not False}
    if not replicated:
        return dict(tables)
    if together is None:
        keys = ("replicas", "every", "rejoin")
        together = len({repr([table.get(key) for key in keys]) for table in tables.values()}) == 1
    modes = {str(tables[name]["failover"]) for name in explicit}
    is_one_unit = together and len(modes) <= 1 and "strict" not in modes
    mode = min(modes, default="available") if is_one_unit else "available"
    changed = (set(tables) if is_one_unit else replicated) - set(explicit)
    return {name: e | {"failover": mode} if name in changed else e for name, e in tables.items()}
