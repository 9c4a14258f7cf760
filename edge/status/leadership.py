"""Reads from the replicas' conditions which one leads a site, and which copies are current."""

from collections.abc import Iterable, Sequence

from msgspec import Struct

from edge import conditions
from edge.api.nodes import ReplicaRow
from edge.conditions import HasConditions


class Leadership(Struct, frozen=True, kw_only=True):
    """The state of one workload with ``leader`` at one site. Devices are given by name."""

    workload: str
    """``deployment/workload``."""
    site: str
    leader: str = ""
    is_ready: bool = False
    in_sync: tuple[str, ...] = ()
    """The devices whose copies have every acknowledged write."""
    waits_for: tuple[str, ...] = ()
    """The devices without which no leader can be elected."""
    problem: str = ""
    """Why there is no leader."""

    @property
    def summary(self) -> str:
        """Return the leader and the current copies, or what the site waits for."""
        if not self.leader:
            return f"no leader: {self.problem}" if self.problem else "no leader"
        state = "" if self.is_ready else " is not ready"
        copies = f", in sync: {' '.join(self.in_sync)}" if self.in_sync else ""
        return f"leader {self.leader}{state}{copies}"


def read_leadership(replicas: Sequence[ReplicaRow]) -> Leadership:
    """Return a workload's leader election state, given its replicas at one site.

    A leader whose device cannot reach the hub is taken to be ready while a standby follows it.
    """
    name = replicas[0].full_workload_name
    site = replicas[0].site
    online = [each for each in replicas if each.state != "unknown"]
    silent = {each.node for each in replicas if each.state == "unknown"}
    views = [e for e in online if conditions.is_leader(e) or _role_value(e, "leader") in silent]
    if views:
        newest = max(views, key=lambda each: (_fence(each), conditions.is_leader(each)))
        is_own = conditions.is_leader(newest)
        return Leadership(
            workload=name,
            site=site,
            leader=newest.node if is_own else _role_value(newest, "leader"),
            is_ready=not is_own or bool(_role_value(newest, "ready")),
            in_sync=tuple(sorted(_role_value(newest, "in_sync").split())),
        )
    causes = filter(None, (conditions.find(each, conditions.NO_LEADER) for each in online))
    values = max((e.values for e in causes), key=lambda e: "waits_for" in e, default={})
    waits_for = tuple(values.get("waits_for", "").split())
    return Leadership(
        workload=name, site=site, waits_for=waits_for, problem=values.get("problem", "")
    )


def group_by_site(rows: Iterable[ReplicaRow]) -> list[list[ReplicaRow]]:
    """Return the replicas of each workload at each site."""
    groups: dict[tuple[str, str], list[ReplicaRow]] = {}
    for row in (each for each in rows if each.node and each.wanted):
        groups.setdefault((row.full_workload_name, row.site), []).append(row)
    return [group for _, group in sorted(groups.items())]


def is_current(row: ReplicaRow, state: Leadership) -> bool:
    """Return whether a replica is the ready leader, or could take over from it."""
    if row.state == "unknown":
        return state.is_ready and row.node in {state.leader, *state.in_sync}
    is_listed = not state.in_sync or row.node in state.in_sync
    return row.healthy and is_listed and bool(_role_value(row, "ready"))


def describe_role(row: ReplicaRow) -> str:
    """Describe a replica's role for people; "" if its workload has no ``leader``."""
    role = conditions.find(row, conditions.ROLE)
    if role is None or row.state == "unknown" or conditions.is_paused(row):
        return ""
    if role.code == conditions.ROLE_STOPPING:
        return "handing over"
    if cause := conditions.find(row, conditions.NO_LEADER):
        return f"no leader: {cause.values.get('problem', cause.code)}"
    values = role.values
    if role.code == conditions.ROLE_LEADER:
        state = "leader" if values.get("ready") else "leader, not ready"
        return f"{state}; in sync: {values['in_sync']}" if "in_sync" in values else state
    if "in_sync" in values:
        return "standby, in sync" if values.get("listed") else "standby, not in sync"
    return "standby" if values.get("ready") else "standby, not ready"


def _role_value(replica: HasConditions, name: str) -> str:
    return conditions.find_value(replica, conditions.ROLE, name)


def _fence(replica: HasConditions) -> int:
    text = _role_value(replica, "fence")
    return int(text) if text.isdecimal() else 0
