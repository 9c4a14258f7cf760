"""Describes a secret rotation: what it will do, and how far it has got."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.model import substitution
from edge.restarts import secret_rotation as rules
from edge.restarts.busy import is_protected
from edge.secrets import secret_values
from edge.util.text_utils import join_truncated, pluralise

MAX_REPLICAS_SHOWN = 10


class RotationProgress(Struct, frozen=True, kw_only=True):
    """The replicas of one deployment that use secrets, by rotation state."""

    deployment: str
    failed: tuple[ReplicaRow, ...] = ()
    pending: tuple[ReplicaRow, ...] = ()
    """Replicas on online devices that wait for their turn or are in their bake time."""
    offline: tuple[ReplicaRow, ...] = ()
    """Replicas on offline devices that have not finished."""
    current: tuple[ReplicaRow, ...] = ()

    @property
    def is_active(self) -> bool:
        return bool(self.failed or self.pending)

    @property
    def isolated_site(self) -> str | None:
        return rules.isolated_site((each.site, each) for each in self.failed)

    @property
    def changes_values(self) -> bool:
        """Return whether a value of a site's record is changing, and not only secrets."""
        rows = self.failed or (*self.pending, *self.offline)
        return any(rules.keys_in(rules.failed_secrets(each)) for each in rows)

    @property
    def summary(self) -> str:
        if self.failed:
            broken = join_truncated(map(label, self.failed))
            site = self.isolated_site
            stopped = (e for e in (*self.pending, *self.offline) if site in {None, e.site})
            count = sum(each.rotation == "waiting" for each in stopped)
            where = f" at {site} only" if site else ""
            kept = f"; the old value stays on {pluralise(count, 'replica')}" if count else ""
            noun = "value change" if self.changes_values else "secret rotation"
            return f"{noun} stopped{where}: the new value breaks {broken}{kept}"
        total = len(self.pending) + len(self.offline) + len(self.current)
        activity = "changing values" if self.changes_values else "rotating secrets"
        return f"{activity}, {len(self.current)} of {total} replicas done"

    @property
    def advice(self) -> str:
        for row in self.failed:
            if keys := rules.keys_in(rules.failed_secrets(row)):
                return f"{substitution.set_command(row.site, keys[0])}, with a working value"
        names = {name for each in self.failed for name in rules.failed_secrets(each)}
        name = names.pop() if len(names) == 1 else f"{self.deployment}/NAME"
        return f"{secret_values.set_command(name)}, with a working value"

    @property
    def details(self) -> tuple[str, ...]:
        rows = (*self.failed, *self.pending, *self.offline)[:MAX_REPLICAS_SHOWN]
        return tuple(f"{label(each)}: {each.reason}" for each in rows)


def rotation_progress(deployment: str, rows: Iterable[ReplicaRow]) -> RotationProgress:
    """Sort a deployment's replicas by their rotation state."""
    own = [each for each in rows if each.deployment == deployment and each.rotation]
    unfinished = [each for each in own if each.rotation in {"waiting", "baking"}]
    return RotationProgress(
        deployment=deployment,
        failed=tuple(each for each in own if each.rotation == "failed"),
        pending=tuple(each for each in unfinished if each.state != "unknown"),
        offline=tuple(each for each in unfinished if each.state == "unknown"),
        current=tuple(each for each in own if each.rotation == "current"),
    )


def label(row: ReplicaRow) -> str:
    return row.replica if "@" in row.replica else f"{row.replica} on {row.node}"


def replicas_using(
    deployment: Deployment, secret: str, rows: Iterable[ReplicaRow]
) -> list[ReplicaRow]:
    """Return the scheduled service replicas that use a secret, given by its short name."""
    services = rules.services_with_secrets(deployment)
    users = {name for name, each in services.items() if secret in each.secrets}
    return [e for e in rows if e.deployment == deployment.name and e.workload in users and e.node]


def replicas_using_values(
    deployment: Deployment, names: set[str], rows: Iterable[ReplicaRow], sites: Mapping[str, str]
) -> list[ReplicaRow]:
    """Return those of a deployment's service replicas that use any of these values (full names).

    ``sites`` maps each device to its site.
    """
    services = rules.services_with_secrets(deployment)

    def values_of(row: ReplicaRow) -> frozenset[str]:
        site = sites.get(row.node, "")
        return secret_values.needed_values(row.deployment, [services[row.workload]], site, row.node)

    return [row for row in rows if row.node and row.workload in services and names & values_of(row)]


def describe_effects(
    deployment: Deployment, users: Iterable[ReplicaRow], *, is_now: bool = False
) -> Iterator[str]:
    """Yield a line for each workload on what a new value does to its replicas, ``users``."""
    users = tuple(users)
    if offline := join_truncated(label(each) for each in users if each.state == "unknown"):
        yield f"offline replicas get the new value on reconnecting: {offline}"
    users = tuple(each for each in users if each.state != "unknown")
    is_staged = rules.is_staged(deployment)
    for name, workload in rules.services_with_secrets(deployment).items():
        if not (replicas := [label(each) for each in users if each.workload == name]):
            continue
        turns = " in turn" if users[1:] else ""
        listed = join_truncated(replicas)
        pace = turns if is_staged else " now"
        if rules.recreates_container(workload) and is_protected(deployment, name) and not is_now:
            when = f"{turns if is_staged else ''} once the application is not busy"
            yield f"restarting {listed}{when}; --now does not wait"
        elif rules.recreates_container(workload) and not is_staged:
            advice = "; with a [rollout] table they restart in turn" if replicas[1:] else ""
            yield f"warning: restarting {listed} now{'' if deployment.rollout else advice}"
        elif rules.recreates_container(workload):
            yield f"restarting {listed}{pace}"
        elif workload.reload:
            yield f"updating the file and sending {workload.reload} to {listed}{pace}"
        else:
            yield f"updating the file of {listed}{pace}, without a restart or a signal"


def login_warnings(
    deployment: Deployment, secret: str, users: Iterable[ReplicaRow]
) -> Iterator[str]:
    """Warn if devices log in to a broker with a new value that the broker may not have loaded."""
    stale = join_truncated(_needing_restart(deployment, users))
    if not stale:
        return
    for workload in deployment.workloads:
        logins = [(each.password_secret, "readings") for each in workload.collect]
        if workload.run:
            logins.append((workload.run.password_secret, "triggers"))
        for lost in sorted({lost for name, lost in logins if name == secret}):
            yield (
                f"warning: nothing restarts {stale}; until the broker loads the new value, upgraded"
                f" devices keep the old one, and others lose the {lost} of {workload.name}"
            )


def _needing_restart(deployment: Deployment, users: Iterable[ReplicaRow]) -> list[str]:
    """Return the workloads of ``users`` that get a new file without a restart or a signal."""
    workloads = {row.workload for row in users}
    return [
        name
        for name, each in rules.services_with_secrets(deployment).items()
        if name in workloads and not (each.reload or rules.recreates_container(each))
    ]


def describe_success(
    deployment: Deployment, users: Collection[ReplicaRow], replicas: Iterable[ReplicaRow]
) -> str:
    """Describe a finished rotation. Health says nothing about a file that was never read.

    ``users`` are those of ``replicas`` that got a new value. The advice restarts no others.
    """
    rotated = {row.replica for row in users}
    partly_rotated = {row.workload for row in replicas if row.node and row.replica not in rotated}
    stale = _needing_restart(deployment, users)
    targets = dict.fromkeys(
        row.replica if row.workload in partly_rotated else row.workload
        for row in users
        if row.workload in stale
    )
    commands = [f"`edgectl restart {deployment.name}/{each}`" for each in targets]
    if not commands:
        return "the replicas are healthy with the new value"
    return (
        "the file is updated, but a program that reads it only at startup still uses the old"
        f" value; run {join_truncated(commands, MAX_REPLICAS_SHOWN)},"
        " or set `reload` for future changes"
    )
