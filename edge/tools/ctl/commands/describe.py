"""`edgectl describe`: shows the details of one site, device or deployment."""

import time
from collections.abc import Iterable, Iterator

import click

from edge.api.deployments import Status
from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Deployment, stored_copies
from edge.health.site_summaries import SiteSummary
from edge.model import Workload
from edge.status import revision_diff
from edge.tools.ctl.deploy.revisions import stopped_sites
from edge.tools.ctl.fleet import site_listing, sites
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.options import (
    COMPLETE_NODES,
    NAME_PARAM,
    GlobalOptions,
    deployment_argument,
    global_options,
)
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, node_not_found


@click.group()
def describe() -> None:
    """Show a site, device or deployment in detail."""


@describe.command()
@click.argument("name", shell_complete=COMPLETE_NODES)
@global_options
def node(opts: GlobalOptions, name: str) -> None:
    """Show the details of device NAME."""
    with open_fleet(opts.context) as fleet:
        matches = [row for row in fleet.snapshot.nodes() if row.name == name]
        if not matches:
            raise node_not_found(name)
        replicas = [row for row in fleet.snapshot.replicas() if row.node == name]
    data = {"node": matches[0], "replicas": [tables.replica_to_json(row) for row in replicas]}
    opts.print_result(data, _format_node(matches[0], replicas, time.time()))


@describe.command()
@click.argument("name", type=NAME_PARAM)
@click.option("--csv", "is_csv", is_flag=True, help="Print CSV, which `site import` reads.")
@global_options
def site(opts: GlobalOptions, name: str, *, is_csv: bool) -> None:
    """Show the settings, values, devices and replicas of site NAME."""
    if is_csv and opts.is_json:
        raise click.UsageError(f"use either --csv or -o {opts.output}")
    with open_fleet(opts.context) as fleet:
        devices = sites.require_site(fleet.snapshot, name)
        summaries = site_listing.load_summaries(fleet, [name])
        replicas = sites.replicas_at(fleet.snapshot.replicas(), name)
        if fleet.snapshot.hub_info().lacks_broker:
            terminal.print_message(
                "warning: these states are stale: the hub cannot reach the broker"
            )
    if not summaries:
        raise CommandExit(ExitCode.NOT_ALLOWED, f"site {name} is outside your scope")
    if is_csv:
        terminal.write(site_listing.format_csv(summaries))
        return
    now = time.time()
    sections = [_format_site(summaries[0], now)]
    sections += [tables.format_nodes(devices, now)] if devices else []
    sections += [tables.format_replicas(replicas, now)] if replicas else []
    opts.print_result(summaries[0], "\n\n".join(sections))
    if not (devices or opts.is_json):
        terminal.print_message(f"to add a device, run `edgectl token create --site {name}`")


def _format_site(summary: SiteSummary, now: float) -> str:
    pairs = (
        ("name", summary.name),
        ("state", summary.state),
        *summary.settings.items(),
        ("revisions", summary.format_revisions()),
        ("holds", summary.format_holds()),
        ("last backup", site_listing.format_last_backup(summary, now)),
    )
    text = "\n".join(_pairs(*pairs, width=16))
    values = tables.format_table(("KEY", "VALUE"), summary.values.items())
    return f"{text}\n\n{values}" if summary.values else text


@describe.command()
@deployment_argument
@global_options
def deployment(opts: GlobalOptions, name: str) -> None:
    """Show the configuration and status of deployment NAME."""
    with open_fleet(opts.context) as fleet:
        signed = fleet.snapshot.require_deployment(name)
        status, _ = fleet.hub.status(name)
        assert status is not None  # noqa: S101 - None needs an ETag
        keys = fleet.ledger.signed.get(signed.stream, frozenset())
        signers = sorted(fleet.ledger.operators[key].name for key in keys)
        if key := fleet.ledger.releasing_key(signed):
            signers = [key.title]
        ordered = stopped_sites.describe_overrides(fleet.ledger.fleet_order(name), signed)
    for workload, override in ordered.items():
        terminal.print_message(f"note: {workload} {override}; the configuration omits that")
    data = {
        "deployment": stored_copies.without_copy(signed),
        "operators": signers,
        "replicas": [tables.replica_to_json(row) for row in status.replicas],
        "unplaced": [each.problem for each in status.unplaced],
    }
    opts.print_result(data, _format_deployment(signed, signers, status, time.time()))


def _format_deployment(signed: Deployment, signers: list[str], status: Status, now: float) -> str:
    signature = f"{tables.format_time(signed.issued_at)} by {', '.join(signers)}"
    rollout = signed.rollout.strategy if signed.rollout else ""
    lines = [
        *_pairs(
            ("name", signed.name),
            ("revision", str(signed.version)),
            ("signed", signature),
            ("scope", signed.scope),
            ("rollout", rollout and f"{rollout}; edgectl rollout status {signed.name}"),
        ),
        *(line for each in signed.workloads for line in _workload_lines(each)),
        *(f"warning: {each.problem}" for each in status.unplaced),
    ]
    return "\n".join((*lines, "", tables.format_replicas(status.replicas, now)))


def _workload_lines(workload: Workload) -> Iterator[str]:
    """Yield a workload's image and every field that differs from its default."""
    image = revision_diff.format_image(workload.disk or workload.image)
    yield f"workload {workload.name}: {image}"
    bare = Workload(name=workload.name, image=workload.image, disk=workload.disk)
    for field in revision_diff.diff_fields(bare, workload):
        yield f"  {field.path} = {field.after or 'nothing'}"


def _pairs(*pairs: tuple[str, str], width: int = 12) -> Iterable[str]:
    return (f"{key:{width}} {value}" for key, value in pairs if value)


def _format_approval(row: NodeRow) -> str:
    scopes = row.approved_scopes
    if scopes:
        return "by an operator" if "" in scopes else f"for the secrets of scope {', '.join(scopes)}"
    return "for workloads, not for secrets" if row.approved else "not yet"


def _format_node(row: NodeRow, replicas: list[ReplicaRow], now: float) -> str:
    seen = f"{tables.format_age(row.last_seen, now)} ago" if row.last_seen else "never"
    pairs = [
        ("name", row.name),
        ("id", row.id),
        ("state", f"{row.state} ({row.reason})" if row.reason else row.state),
        ("site", row.site),
        ("labels", tables.format_labels(row.labels)),
        ("scheduling", row.scheduling),
        ("approved", _format_approval(row)),
        ("join token", row.voucher),
        ("address", row.address),
        ("last seen", seen),
        ("hardware", tables.format_hardware(row)),
        ("CDI devices", ", ".join(row.cdi_devices)),
        *(("CDI problem", each) for each in row.cdi_problems),
        *(("problem", f"{each.summary}; {each.advice}") for each in row.problems),
        ("edge-node", row.version),
        ("system", row.upgrade.system if row.upgrade else ""),
        ("release", row.upgrade.release if row.upgrade else ""),
        ("upgrade", tables.format_upgrade(row) if row.upgrade else "no updater"),
        ("secrets", ", ".join(row.sealed)),
        ("alarm", row.alarm),
    ]
    lines = [*_pairs(*pairs)]
    if replicas:
        lines += ["", tables.format_replicas(replicas, now)]
    return "\n".join(lines)
