"""`edgectl node`: approves, labels, cordons, drains, reboots and revokes devices."""

from collections.abc import Callable, Collection, Mapping, Sequence

import click

from edge import placement
from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Node, Scheduling
from edge.encryption.labels import is_encrypted
from edge.health.addresses import holder_status
from edge.tools.ctl.actions import devices as device_actions
from edge.tools.ctl.commands.node_network import network
from edge.tools.ctl.commands.node_replace import replace_node
from edge.tools.ctl.commands.node_ssh import ssh
from edge.tools.ctl.commands.node_unlock import unlock
from edge.tools.ctl.commands.shared.revocation_advice import (
    fetch_advice_input,
    print_data_loss,
    print_revocation_advice,
)
from edge.tools.ctl.deploy.previews import evictions
from edge.tools.ctl.fleet import approval
from edge.tools.ctl.fleet.approval import EnrolledDevice
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.fleet.revocations import build_next_revocation_list
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES
from edge.tools.ctl.options import (
    COMPLETE_NODES,
    DURATION_PARAM,
    GlobalOptions,
    global_options,
    leave_data_option,
    unneeded_yes_option,
    yes_option,
)
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.rollout import drain_status, move_checks, running_revisions
from edge.tools.ctl.rollout.move_checks import DrainPlan, PlacementSnapshot
from edge.tools.ctl.waiting import moves, receipts, watch
from edge.tools.ctl.waiting.drain import KEEPS_DATA_HINT, LEAVE_DATA_HINT, Drain
from edge.tools.ctl.waiting.moves import MoveTracker
from edge.util.text_utils import join_truncated
lazy from edge.tools.ctl.actions import backups, reboots, wipes

node_names_argument = click.argument(
    "names", nargs=-1, required=True, metavar="NAME...", shell_complete=COMPLETE_NODES
)


@click.group()
def node() -> None:
    """Approve, label, drain, unlock, replace or revoke devices."""


node.add_command(network)
node.add_command(replace_node)
node.add_command(ssh)
node.add_command(unlock)


@node.command()
@node_names_argument
@global_options
def approve(opts: GlobalOptions, names: tuple[str, ...]) -> None:
    """Approve devices to run workloads and receive secrets."""
    with open_fleet(opts.context) as fleet:
        documents = []
        for device in device_actions.find_devices(fleet, names):
            document = device_actions.prepare_approval(fleet, device)
            if document is None:
                terminal.print_message(f"{device.name} is approved already")
                continue
            if _warn_if_suspicious(fleet, device):
                terminal.confirm_or_abort("Approve it anyway?", is_yes=False)
            documents.append(document)
        device_actions.submit_approvals(fleet, documents)


@node.command()
@click.argument("name", shell_complete=COMPLETE_NODES)
@click.argument("labels", nargs=-1, metavar="KEY=VALUE|KEY-...")
@click.option("--site", help="Label every device of this site instead of NAME.")
@leave_data_option
@yes_option
@global_options
def label(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    name: str,
    labels: tuple[str, ...],
    site: str | None,
    *,
    leaves_data: bool,
    yes: bool,
) -> None:
    """Set (role=sensor) or remove (role-) a device's labels.

    A change that would take a replica off the device with its data is refused. Use `edgectl move`
    first, or --leave-data.

    Without --site, this also approves a device that was never approved, unless its join token may
    have leaked.
    """
    if site:
        labels = (name, *labels)
    elif not labels:
        raise click.UsageError("give a label after the name, such as: n1 role=sensor")
    with open_fleet(opts.context) as fleet:
        devices = (
            _configured_at_site(fleet, site)
            if site
            else device_actions.find_devices(fleet, (name,))
        )
        changed = []
        is_approval = False
        for device in devices:
            settings = fleet.next_device_settings_version(device)
            document = approval.with_label_changes(settings, labels)
            if document == settings:
                terminal.print_message(f"{device.name} already has these labels")
                continue
            is_approval = not site and _is_approved_by_label(fleet, device)
            changed.append(document.with_approval_mark(None) if is_approval else document)
        documents, warnings = evictions.check_label_changes(fleet, changed, leaves_data=leaves_data)
        for warning in warnings:
            terminal.print_message(f"  warning: {warning}")
        if warnings:
            terminal.confirm_or_abort("Change the labels anyway?", is_yes=yes)
        _submit(fleet, [*documents], "change the labels", _describe_labels)
        if is_approval:
            terminal.print_message(f"{name}: also approved the device ({devices[0].id})")


@node.command()
@node_names_argument
@global_options
def cordon(opts: GlobalOptions, names: tuple[str, ...]) -> None:
    """Mark devices unschedulable; their replicas keep running."""
    with open_fleet(opts.context) as fleet:
        _set_scheduling(fleet, names, "cordoned")


@node.command()
@node_names_argument
@global_options
def uncordon(opts: GlobalOptions, names: tuple[str, ...]) -> None:
    """Mark devices schedulable again."""
    with open_fleet(opts.context) as fleet:
        _set_scheduling(fleet, names, "active")


@node.command()
@node_names_argument
@click.option("--wait", is_flag=True, help="Wait until all replicas have left the devices.")
@click.option(
    "--timeout",
    type=DURATION_PARAM,
    help="Time limit for --wait. The default is 2m, and does not apply while data is moving.",
)
@click.option(
    "--leave-data",
    is_flag=True,
    help="Move replicas without their data, which stays on the devices, unless it is replicated.",
)
@global_options
def drain(
    opts: GlobalOptions,
    names: tuple[str, ...],
    *,
    wait: bool,
    timeout: float | None,
    leave_data: bool,
) -> None:
    """Move replicas off devices, and mark the devices unschedulable.

    A replica with data moves with it to another device of the site: the data is copied, the replica
    stops, the last changes are copied, and the replica starts there. If that is impossible or
    fails, the replica keeps running where it is, and --wait exits with 6. Drain the device again to
    retry. On a timeout, --wait exits with 7.

    A replica without data follows its failover setting. With "available", it runs until its
    replacement is healthy. Otherwise it stops before it starts elsewhere. If it stops and no other
    device can run it, --wait prints a warning.
    """
    with open_fleet(opts.context) as fleet:
        devices = device_actions.find_devices(fleet, names)
        device_actions.await_reconnects(fleet, names)
        ledger = fleet.snapshot.documents("deployment/")
        rows = fleet.snapshot.replicas()
        node_rows = fleet.snapshot.nodes()
        # A replica whose replacement is starting has two rows, of which the last counts.
        drained_last = sorted(rows, key=lambda row: row.node in names)
        revisions = running_revisions.fetch_by_replica(fleet, (e for e in rows if e.node in names))
        snapshot = move_checks.take_snapshot(node_rows, drained_last, ledger, revisions)
        if not leave_data:
            _check_sources(snapshot, names)
        modes = {e: "" if leave_data else move_checks.drain_mode(snapshot, e) for e in names}
        plan = move_checks.plan_drain(snapshot, modes, leave_data=leave_data)
        versions = _submit_drain(fleet, devices, node_rows, modes, leave_data=leave_data)
        _describe_drain(snapshot, rows, modes, plan)
        if wait:
            moving = (row for row in rows if row.slot in plan.moving and row.node in names)
            tracker = MoveTracker(
                requests=versions,
                moving={*plan.moving},
                jobs={slot for slot, held in snapshot.current.items() if held.workload.run},
                staying=plan.staying,
                unconfirmed=plan.unconfirmed,
                old_failures=moves.failed_moves(node_rows, names),
                receipts=receipts.Receipts(
                    sources={row.slot: row.node for row in moving if row.wanted},
                    earlier=receipts.ended_handovers(node_rows, names),
                ),
            )
            operation = Drain(
                tracker=tracker,
                ledger=fleet.ledger,
                before=rows,
                retried={e.name for e in devices if e.node and e.node.scheduling == "drained"},
                leaves_data=leave_data,
            )
            watch.wait_for_move(fleet.hub, operation, timeout)
        elif staying := join_truncated(plan.staying):
            advice = KEEPS_DATA_HINT if leave_data else LEAVE_DATA_HINT
            terminal.print_message(f"still running on {', '.join(modes)}: {staying}; {advice}")


@node.command()
@node_names_argument
@click.option("--now", is_flag=True, help="Do not wait for jobs, busy workloads or other devices.")
@unneeded_yes_option
@global_options
def reboot(opts: GlobalOptions, names: tuple[str, ...], *, now: bool) -> None:
    """Reboot devices one after another, and wait until each is back. Needs host access.

    Replicas without data move to neighbours first. Replicas with data stop, and wait up to 10
    minutes for their device. The command stops at the first device that does not return (exit code
    7), or that comes back sick or with unhealthy replicas (6).
    """
    with open_fleet(opts.context) as fleet:
        for line in reboots.prepare_reboots(fleet, names):
            terminal.print_message(line)
        remaining = list(dict.fromkeys(names))
        while remaining:
            name = reboots.choose_next(fleet, remaining)
            remaining.remove(name)
            reboots.submit_reboot(fleet, name, now=now)


@node.command()
@node_names_argument
@click.option(
    "--wipe",
    is_flag=True,
    help="First delete Tutti's containers, volumes, images and secrets from the online devices.",
)
@click.option(
    "--backup/--no-backup",
    default=None,
    help="First back up the workloads that have a `backup` table, and change nothing if that "
    "fails. This is the default with --wipe.",
)
@yes_option
@global_options
def revoke(
    opts: GlobalOptions, names: tuple[str, ...], *, wipe: bool, backup: bool | None, yes: bool
) -> None:
    """Permanently revoke devices that were lost, stolen or sold.

    A revoked device keeps its data, which Tutti can no longer reach. It can still read the secrets
    that it received, so rotate those secrets. An encrypted device that is switched off
    stays locked.

    With --wipe, the devices are revoked only when all of them have confirmed the wipe. A final
    backup comes first, unless you pass --no-backup.
    """
    with open_fleet(opts.context) as fleet:
        devices = _device_ids(fleet, names)
        if wipe:
            wipes.check_can_wipe(fleet, devices)
        has_data = print_data_loss(fleet, devices.values())
        is_backed_up = wipe if backup is None else backup
        replicas = backups.find_final_backups(fleet, devices) if is_backed_up else []
        if is_backed_up and not replicas and (has_data or backup):
            terminal.print_message(
                "warning: no workload with a `backup` table runs there, so there is no final"
                " backup; to save a volume, run `edgectl volumes backup NAME FILE`"
            )
        if has_data and not wipe:
            _warn_of_remaining_data(fleet, devices.values())
        for row in fleet.snapshot.nodes():
            if row.name in devices and (status := holder_status(row)):
                terminal.print_message(
                    f"warning: {row.name} holds the floating address {status.address}, which is"
                    " down until it releases it; drain it first, or switch it off"
                )
        if not yes:
            listed = ", ".join(f"{name} ({device})" for name, device in devices.items())
            action = "delete all data from, and revoke," if wipe else "revoke"
            click.confirm(f"Permanently {action} {listed}?", abort=True, err=True)
        if replicas:
            advice = "; nothing was changed; to go on without a backup, pass --no-backup"
            backups.require_success(backups.back_up(fleet, replicas), advice)
        if wipe:
            wipes.wipe_devices(fleet, devices)
            fleet.snapshot.refresh()
        fetch_advice_input(fleet)
        identities = tuple(devices.values())
        fleet.submit(build_next_revocation_list(fleet, devices=identities))
        for name in devices:
            terminal.print_message(f"{name}: revoked")
        print_revocation_advice(fleet, set(identities))


def _warn_of_remaining_data(fleet: Fleet, devices: Collection[str]) -> None:
    if all(is_encrypted(fleet.ledger.labels_of(each)) for each in devices):
        terminal.print_message(
            "note: this data stays encrypted on the disk. Once the neighbours have received the"
            " revocation, only `edgectl node unlock --mounted` can open it"
        )
    else:
        terminal.print_message(
            "warning: this data and the images stay on the disk, and edgectl cannot delete"
            " them after the revocation; --wipe deletes them first"
        )


def _set_scheduling(fleet: Fleet, names: tuple[str, ...], scheduling: Scheduling) -> None:
    documents = []
    for device in device_actions.find_devices(fleet, names):
        document = approval.with_scheduling_state(
            fleet.next_device_settings_version(device), scheduling
        )
        if _is_unchanged(device, document):
            terminal.print_message(f"{device.name} is {scheduling} already")
        else:
            rows = fleet.snapshot.nodes()
            documents.append(approval.with_missed_drain(document, device.node, rows))
    _submit(fleet, documents, "change the scheduling", lambda _: scheduling)


def _submit_drain(
    fleet: Fleet,
    devices: Collection[EnrolledDevice],
    rows: Sequence[NodeRow],
    modes: Mapping[str, str],
    *,
    leave_data: bool,
) -> dict[str, int]:
    """Mark devices as drained; return the version of each one's document that says so.

    A device retries a failed move only for a newer version, so it gets one even if it is drained.
    """
    documents = []
    versions = {}
    for device in devices:
        mode = modes[device.name]
        document = approval.with_scheduling_state(
            fleet.next_device_settings_version(device),
            "drained",
            leave_data=leave_data,
            move_data=mode,
        )
        is_retry = (mode or leave_data) and moves.failed_moves(rows, (device.name,))
        if device.node and _is_unchanged(device, document) and not is_retry:
            terminal.print_message(f"{device.name} is drained already")
            document = device.node
        else:
            documents.append(document)
        versions[device.name] = document.version
    _submit(fleet, documents, "drain", lambda _: "draining")
    return versions


def _is_unchanged(device: EnrolledDevice, new: Node) -> bool:
    old = device.node
    new = new.with_approval_mark(None)
    return old is not None and (old.scheduling, old.labels) == (new.scheduling, new.labels)


def _check_sources(fleet: PlacementSnapshot, names: Sequence[str]) -> None:
    known = fleet.nodes.keys() & names
    slots = (slot for slot, held in fleet.current.items() if held.node in known)
    if problem := move_checks.outdated_source_problem(fleet, slots):
        raise CommandExit(ExitCode.FAILURE, f"cannot drain: {problem}, or {LEAVE_DATA_HINT}")


def _describe_drain(
    fleet: PlacementSnapshot, rows: Sequence[ReplicaRow], modes: Mapping[str, str], plan: DrainPlan
) -> None:
    data = drain_status.volumes_by_replica(fleet.nodes.values(), fleet.current)
    outcomes = {**dict.fromkeys(plan.moving, ""), **plan.staying}
    deployments = fleet.ledger.deployments
    for line in drain_status.describe_drain(rows, frozenset(modes), deployments, data, outcomes):
        terminal.print_message(f"  {line}")
    for unplaced in plan.unplaced:
        terminal.print_message(f"  warning: {placement.explain(unplaced)}")
    for node_view in (fleet.nodes[name] for name in modes if name in fleet.nodes):
        if kept := drain_status.volumes_of_stopped_workloads(node_view, deployments):
            problem = (
                f"{node_view.name} keeps the data of stopped workloads: {join_truncated(kept)}"
            )
            terminal.print_message(f"  warning: {problem}; `edgectl start` them to move it")


def _configured_at_site(fleet: Fleet, site: str) -> tuple[EnrolledDevice, ...]:
    """Return the devices of a site that have signed settings; raise if the site has no device.

    The others are skipped, because a label could send workloads to a device that nobody checked.
    """
    every = fleet.snapshot.devices().values()
    at_site = tuple(device for device in every if device.site == site)
    if not at_site:
        known = join_truncated(sorted({device.site for device in every if device.site}))
        raise not_found(f"cannot find a device at site {site!r}; sites: {known}")
    for device in at_site:
        if device.node is None:
            advice = f"run `edgectl node approve {device.name}` first"
            terminal.print_message(f"{device.name}: skipped, not approved yet; {advice}")
    return tuple(device for device in at_site if device.node is not None)


def _device_ids(fleet: Fleet, names: tuple[str, ...]) -> dict[str, str]:
    """Map device names to ids, for revoking the devices.

    This includes devices that the hub admitted with a join token that this machine does not trust.
    Locally verified names take precedence, so that a compromised hub cannot get the wrong device
    revoked.
    """
    ledger = fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES)
    known = ledger.names
    rows = {row.name: row.id for row in fleet.snapshot.nodes() if row.name not in known}
    members = ledger.members
    unverified = {name: rows[name] for name in names if name in rows and rows[name] not in members}
    rest = tuple(name for name in names if name not in unverified)
    verified = {device.name: device.id for device in device_actions.find_devices(fleet, rest)}
    return {name: {**unverified, **verified}[name] for name in dict.fromkeys(names)}


def _is_approved_by_label(fleet: Fleet, device: EnrolledDevice) -> bool:
    """Return whether labelling a device by name approves it; ask if the device is suspicious."""
    if not fleet.was_never_approved(device):
        return False
    fleet.require_encryption(device)
    if not _warn_if_suspicious(fleet, device):
        return True
    if terminal.is_interactive():
        return click.confirm("Approve it anyway?", abort=True, err=True)
    advice = f"if it is yours, run `edgectl node approve {device.name}`"
    terminal.print_message(f"{device.name} stays unapproved; {advice}")
    return False


def _warn_if_suspicious(fleet: Fleet, device: EnrolledDevice) -> bool:
    """Warn and return True if a device's join token may have leaked."""
    why = fleet.bulk_approval_blocker(device)
    if why is not None:
        terminal.print_message(f"warning: {device.name} ({device.id}): {why}")
    return why is not None


def _describe_labels(document: Node) -> str:
    return tables.format_labels(document.labels) or "no labels"


def _submit(
    fleet: Fleet, documents: list[Node], action: str, result: Callable[[Node], str]
) -> None:
    if documents:
        device_actions.submit_settings(fleet, documents, action)
    for document in documents:
        terminal.print_message(f"{document.name}: {result(document)}")
