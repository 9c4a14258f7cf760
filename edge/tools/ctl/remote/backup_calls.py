"""Asks devices to back up their volumes now, or to test their backup repositories."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack

from msgspec import Struct

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.errors import EdgeError
from edge.model import conditions
from edge.placement import data_moves
from edge.remote.bodies import CheckRepositoryRequest
from edge.status import report_texts
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.remote import call_client, fanout
from edge.tools.ctl.remote.stream import DeviceStream
from edge.util.units import KIB

RESPONSE_BYTES_MAX = 16 * KIB


class BackedUpReplica(Struct, frozen=True, kw_only=True):
    """A replica whose workload has a ``backup`` table."""

    row: ReplicaRow
    volumes: frozenset[str]
    """The named volumes that its backups contain."""
    excluded: tuple[str, ...]
    new_secrets: dict[str, int] = {}
    """See `CheckRepositoryRequest.secrets`."""

    @property
    def title(self) -> str:
        row = self.row
        return f"{row.slot} on {row.node}" if row.node and "@" not in row.slot else row.slot


class CallOutcome(Struct, frozen=True):
    """A device's response, or else the reason why there is none."""

    replica: BackedUpReplica
    response: str = ""
    error: str = ""


def find_replicas(
    deployments: Iterable[Deployment], rows: Sequence[ReplicaRow]
) -> Iterator[BackedUpReplica]:
    for deployment in deployments:
        for workload in (each for each in deployment.workloads if each.backup):
            names = data_moves.backed_up_volumes(deployment, workload)
            excluded = workload.excluded_from_backup
            key = (deployment.name, workload.name)
            own = [row for row in rows if (row.deployment, row.workload) == key]
            for row in _one_for_each_site(own) if workload.leader else own:
                yield BackedUpReplica(row=row, volumes=names, excluded=excluded)


def _one_for_each_site(rows: Iterable[ReplicaRow]) -> list[ReplicaRow]:
    """Of a ``leader`` workload's replicas, return the one at each site to ask for a backup.

    That is the leader, or else a standby, whose device then reports why no backup is possible.
    Online replicas are preferred.
    """

    def rank(row: ReplicaRow) -> tuple[bool, bool]:
        return row.state != "unknown", conditions.find(row, conditions.BACKUP) is not None

    return list({row.site: row for row in sorted(rows, key=rank)}.values())


def call_devices(
    fleet: Fleet, replicas: Sequence[BackedUpReplica], call: str, timeout: float | None
) -> Iterator[CallOutcome]:
    """Make the remote call named ``call`` on each replica's device, and yield the outcomes.

    The calls run in parallel, in batches of `fanout.CONCURRENCY`.
    """
    for start in range(0, len(replicas), fanout.CONCURRENCY):
        with ExitStack() as stack:
            streams = []
            for replica in replicas[start : start + fanout.CONCURRENCY]:
                try:
                    streams.append((replica, stack.enter_context(_open(fleet, replica, call))))
                except EdgeError as error:
                    yield CallOutcome(replica, error=str(error))
            for replica, stream in streams:
                yield _read_outcome(replica, stream, timeout)


def _open(fleet: Fleet, replica: BackedUpReplica, call: str) -> DeviceStream:
    row = replica.row
    if not (row.node and replica.volumes):
        raise EdgeError(f"it does not run on any device; see `edgectl why {row.slot}`")
    # Without secrets, it is encoded like the `VolumeRequest` of the other calls.
    request = CheckRepositoryRequest(
        deployment=row.deployment, volume=min(replica.volumes), secrets=replica.new_secrets
    )
    return call_client.open_call(fleet, row.node, call, request)


def _read_outcome(
    replica: BackedUpReplica, stream: DeviceStream, timeout: float | None
) -> CallOutcome:
    try:
        response = stream.read_all(RESPONSE_BYTES_MAX, timeout)
    except TimeoutError:
        parts = (f"the device did not answer in {timeout:g} s", stream.if_interrupted)
        return CallOutcome(replica, error="; ".join(filter(None, parts)))
    except EdgeError as error:
        if report_texts.is_unknown_call_error(str(error)):
            return CallOutcome(replica, error="its edge-node is too old; run `edgectl upgrade`")
        return CallOutcome(replica, error=str(error).removeprefix(f"{replica.row.node}: "))
    return CallOutcome(replica, response.decode(errors="replace"))
