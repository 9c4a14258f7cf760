"""`edgectl describe`: all there is to know of one device, or of one deployment."""

import time
from collections.abc import Iterable, Iterator, Sequence

import click

from edge.api.deployments import Status
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.deploy import difference
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import DEPLOYMENTS, NODES, Chosen, shared
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import not_found
from edge.documents import Deployment
from edge.model import Workload


@click.group()
def describe() -> None:
    """Show all about one device or deployment."""


@describe.command()
@click.argument("name", shell_complete=NODES)
@shared
def node(chosen: Chosen, name: str) -> None:
    """Show all the hub knows of device NAME."""
    with open_fleet(chosen.context) as opened:
        found = [row for row in opened.hub.nodes() if row.name == name]
        if not found:
            raise not_found(f"cannot find node {name!r}; see `edgectl get nodes`")
        replicas = [row for row in opened.hub.replicas() if row.node == name]
    if chosen.is_json:
        runs = [tables.replica(row) for row in replicas]
        terminal.show(chosen.data({"node": found[0], "replicas": runs}))
    else:
        terminal.show(_node(found[0], replicas, time.time()))


@describe.command()
@click.argument("name", shell_complete=DEPLOYMENTS)
@shared
def deployment(chosen: Chosen, name: str) -> None:
    """Show what operators signed as deployment NAME, and how it does."""
    with open_fleet(chosen.context) as opened:
        opened.sync_trust()
        opened.fetch(f"deployment/{name}")
        opened.warn()
        found = opened.ledger.deployments.get(name)
        if found is None:
            problem = f"cannot find deployment {name!r}"
            raise not_found(f"{problem}; see `edgectl get deployments`")
        status, _ = opened.hub.status(name)
        assert status is not None  # noqa: S101 - only an ETag gets no answer
        keys = opened.ledger.signed.get(found.stream, frozenset())
        signers = sorted(opened.ledger.operators[key].name for key in keys)
    if chosen.is_json:
        runs = [tables.replica(row) for row in status.replicas]
        unplaced = [each.problem for each in status.unplaced]
        shown = {"deployment": found, "operators": signers, "replicas": runs}
        terminal.show(chosen.data({**shown, "unplaced": unplaced}))
    else:
        terminal.show(_deployment(found, signers, status, time.time()))


def _deployment(
    found: Deployment, signers: Sequence[str], status: Status, now: float
) -> str:
    who = f"{tables.moment(found.issued_at)} by {', '.join(signers)}"
    rollout = found.rollout.strategy if found.rollout else ""
    lines = [
        *_pairs(
            ("name", found.name),
            ("version", str(found.version)),
            ("signed", who),
            ("scope", found.scope),
            ("rollout", rollout and f"{rollout}; edgectl rollout status {found.name}"),
        ),
        *(line for each in found.workloads for line in _workload(each)),
        *(f"! {each.problem}" for each in status.unplaced),
    ]
    return "\n".join((*lines, "", tables.replicas(status.replicas, now)))


def _workload(found: Workload) -> Iterator[str]:
    """Yield its image, and every field that says something."""
    yield f"workload {found.name}: {difference.image(found.disk or found.image)}"
    bare = Workload(name=found.name, image=found.image, disk=found.disk)
    for field in difference.fields(bare, found):
        yield f"  {field.path} = {field.after or 'nothing'}"


def _pairs(*pairs: tuple[str, str]) -> Iterable[str]:
    return (f"{key:12} {value}" for key, value in pairs if value)


def _node(row: NodeRow, replicas: list[ReplicaRow], now: float) -> str:
    seen = f"{tables.age(row.last_seen, now)} ago" if row.last_seen else "never"
    pairs = [
        ("name", row.name),
        ("id", row.id),
        ("state", f"{row.state} ({row.reason})" if row.reason else row.state),
        ("site", row.site),
        ("labels", tables.labels(row.labels)),
        ("scheduling", row.scheduling),
        ("approved", "by an operator" if row.node_version else _by_token(row)),
        ("joined by", row.voucher),
        ("address", row.address),
        ("last seen", seen),
        ("hardware", tables.hardware(row)),
        ("edge-node", row.version),
        ("secrets", ", ".join(row.sealed)),
        ("alarm", row.alarm),
    ]
    lines = [*_pairs(*pairs)]
    if replicas:
        lines += ["", tables.replicas(replicas, now)]
    return "\n".join(lines)


def _by_token(row: NodeRow) -> str:
    return "by its token, without secrets" if row.approved else "not yet"
