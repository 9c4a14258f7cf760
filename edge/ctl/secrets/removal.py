"""Removes a secret by replacing each recipient's copy with a newer version that is empty.

Hubs and devices of every release store only the newest version, and reject older ones after it.
"""

from collections.abc import Iterable, Sequence
from http import HTTPStatus

from edge import documents, envelope
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.secrets import recipients
from edge.documents import Deployment, Secret
from edge.errors import RequestError
from edge.text_utils import join_truncated


def devices_with_value(fleet: Fleet, name: str) -> list[NodeRow]:
    """Return the devices whose last report lists a value of the secret, not its removal."""
    holders = []
    for row in fleet.snapshot.nodes():
        stream = f"secret/{name}/{row.id}"
        if stream not in row.held:
            continue
        head = fleet.ledger.head(stream)
        has_newest = head is not None and head.counter == (row.held[stream],)
        if not has_newest or row.id in fleet.ledger.secrets.get(name, {}):
            holders.append(row)
    return holders


def build_removals(fleet: Fleet, name: str, *, is_on_device: bool) -> list[Secret]:
    """Return an empty version for each copy of a secret; none if no value is left anywhere.

    This includes the copies that this machine cannot verify, such as a removed operator's.
    """
    prefix = f"secret/{name}/"
    rejected = {each for each in fleet.store.used_versions if each.startswith(prefix)}
    if not (is_on_device or rejected or name in fleet.ledger.secrets):
        return []
    version = fleet.store.next_secret_version(name)
    now = fleet.now()
    return [
        Secret(
            fleet=fleet.context.fleet,
            name=name,
            version=version,
            recipient=stream.removeprefix(prefix),
            box="",
            issued_at=now,
            scope=_scope(fleet, name, stream),
        )
        for stream in sorted(rejected.union(e for e in fleet.ledger.heads if e.startswith(prefix)))
    ]


def require_unused(
    fleet: Fleet, name: str, replicas: Sequence[ReplicaRow], running: Iterable[Deployment]
) -> None:
    """Raise if a revision that runs, or may still run, needs the secret.

    ``running`` are the revisions of the deployment's rollout or rollback.
    """
    owner, _, short = name.partition("/")
    newest = fleet.snapshot.newest_revision(owner)
    if newest is None:
        return
    for revision in (newest, *running):
        if short in recipients.secret_names(revision):
            problem = f"cannot remove secret {name}: revision {revision.version} uses it"
            advice = f"deploy {owner} without it and let the rollout finish, or delete {owner}"
            raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
    for number in sorted({row.revision for row in replicas} - {0, newest.version}):
        if _may_use(fleet, owner, number, short):
            nodes = join_truncated(sorted({e.node for e in replicas if e.revision == number}))
            problem = f"cannot remove secret {name}: revision {number} may use it on {nodes}"
            advice = "wait until those devices have updated, or revoke them"
            raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")


def _may_use(fleet: Fleet, deployment: str, number: int, secret: str) -> bool:
    """Return whether an old revision uses a secret, or is unknown.

    The revision is not verified: a hostile hub could as well hide the replicas that run it.
    """
    try:
        signed = envelope.decode(fleet.hub.revision(deployment, number))
    except RequestError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        return True
    revision = documents.parse(signed.payload_type, signed.body)
    return isinstance(revision, Deployment) and secret in recipients.secret_names(revision)


def _scope(fleet: Fleet, name: str, stream: str) -> str:
    """Return the scope for a removal, which leaves the secret's name with its owner."""
    owner = fleet.ledger.owner(f"deployment/{name.partition('/')[0]}")
    if owner is None:
        owner = fleet.ledger.owner(stream)
    return fleet.local_operator.scope.name or owner or ""
