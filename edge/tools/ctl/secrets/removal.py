"""Removes a secret by replacing each recipient's copy with a newer version that is empty.

Hubs and devices of every release store only the newest version, and reject older ones after it.
"""

from collections.abc import Iterable, Sequence
from http import HTTPStatus

from edge import documents, envelope
from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Deployment, Secret
from edge.errors import RequestError
from edge.names import deployment_of
from edge.secrets import secret_values
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.secrets import recipients, targets
from edge.util.text_utils import join_truncated


def devices_with_values(fleet: Fleet) -> dict[str, list[NodeRow]]:
    """Map each value's name to the devices whose last report lists it, and not its removal."""
    holders: dict[str, list[NodeRow]] = {}
    for row in fleet.snapshot.nodes():
        for stream in filter(_is_secret, row.held):
            name = _value_name(stream)
            head = fleet.ledger.head(stream)
            has_newest = head is not None and head.counter == (row.held[stream],)
            if not has_newest or row.id in fleet.ledger.secrets.get(name, {}):
                holders.setdefault(name, []).append(row)
    return holders


def remaining_values(fleet: Fleet, secret: str, on_devices: Iterable[str]) -> set[str]:
    """Return the names of a secret's values of which a copy is left anywhere."""
    names = (*on_devices, *stored_values(fleet))
    return {name for name in names if secret_values.secret_of(name) == secret}


def stored_values(fleet: Fleet) -> set[str]:
    """Return the names of the fetched values that the hub has, even if they cannot be verified."""
    rejected = map(_value_name, filter(_is_secret, fleet.store.used_versions))
    return {*rejected, *fleet.ledger.secrets}


def build_removals(fleet: Fleet, names: set[str]) -> list[Secret]:
    """Return an empty version for each copy of these values.

    This includes the copies that this machine cannot verify, such as a removed operator's.
    """
    streams = filter(_is_secret, {*fleet.store.used_versions, *fleet.ledger.heads})
    versions = fleet.store.next_secret_versions()
    now = fleet.now()
    return [
        Secret(
            fleet=fleet.context.fleet,
            name=name,
            version=versions[name],
            recipient=stream.rpartition("/")[2],
            box="",
            issued_at=now,
            scope=_scope(fleet, name, stream),
        )
        for stream in sorted(streams)
        if (name := _value_name(stream)) in names
    ]


def _is_secret(stream: str) -> bool:
    return stream.startswith("secret/")


def _value_name(stream: str) -> str:
    return stream.removeprefix("secret/").rpartition("/")[0]


def require_unused(
    fleet: Fleet,
    names: Sequence[str],
    replicas: Sequence[ReplicaRow],
    running: Iterable[Deployment],
) -> None:
    """Raise if a revision that runs, or may still run, needs one of these values of a secret.

    ``running`` are the revisions of the deployment's rollout or rollback.
    """
    owner = deployment_of(names[0])
    newest = fleet.snapshot.newest_revision(owner)
    if newest is None:
        return
    for revision in (newest, *running):
        if used := _used_by(fleet, revision, names):
            title = targets.describe_values(used)
            problem = f"cannot remove secret {title}: revision {revision.version} uses it"
            advice = f"deploy {owner} without it and let the rollout finish, or delete {owner}"
            raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
    for number in sorted({row.revision for row in replicas} - {0, newest.version}):
        if _may_use(fleet, owner, number, names):
            title = targets.describe_values(names)
            nodes = join_truncated(sorted({e.node for e in replicas if e.revision == number}))
            problem = f"cannot remove secret {title}: revision {number} may use it on {nodes}"
            advice = "wait until those devices have updated, or revoke them"
            raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")


def _used_by(fleet: Fleet, revision: Deployment, names: Sequence[str]) -> list[str]:
    has_per = any(per for each in revision.workloads for per in each.all_secrets.values())
    devices = fleet.snapshot.devices().values() if has_per else ()
    return sorted(recipients.usable_values(revision, devices).intersection(names))


def _may_use(fleet: Fleet, deployment: str, number: int, names: Sequence[str]) -> bool:
    """Return whether an old revision uses one of these values, or is unknown.

    The revision is not verified: a hostile hub could as well hide the replicas that run it.
    """
    try:
        signed = envelope.decode(fleet.hub.revision(deployment, number))
    except RequestError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        return True
    revision = documents.parse(signed.payload_type, signed.body)
    return isinstance(revision, Deployment) and bool(_used_by(fleet, revision, names))


def _scope(fleet: Fleet, name: str, stream: str) -> str:
    """Return the scope for a removal, which leaves the secret's name with its owner."""
    owner = fleet.ledger.owner(f"deployment/{name.partition('/')[0]}")
    if owner is None:
        owner = fleet.ledger.owner(stream)
    return fleet.local_operator.scope.name or owner or ""
