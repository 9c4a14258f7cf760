"""`edgectl node replace`: revokes a device, and enrols new hardware under its name.

The command stores no progress. It continues from the fleet's signed documents.
"""

import math
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click
from msgspec import Struct

from edge import joinfile
from edge.api.nodes import NodeRow
from edge.encryption.labels import is_encrypted, split_labels
from edge.errors import ConfigError, TrustError
from edge.placement import replicated, slot_kinds
from edge.tools.ctl.actions import devices as device_actions
from edge.tools.ctl.actions import replacements
from edge.tools.ctl.commands.shared import join_file_output, join_tokens, revocation_advice
from edge.tools.ctl.commands.shared.encryption_options import (
    EncryptionLabels,
    check_choice,
    encryption_options,
)
from edge.tools.ctl.commands.shared.join_tokens import TokenRequest
from edge.tools.ctl.failover import vote_transfer, voter_status
from edge.tools.ctl.failover.vote_transfer import VoteTransfer
from edge.tools.ctl.fleet import approval, former_devices
from edge.tools.ctl.fleet.approval import EnrolledDevice
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.fleet.revocations import build_next_revocation_list
from edge.tools.ctl.options import (
    COMPLETE_NODES,
    DURATION_PARAM,
    LIFETIME_PARAM,
    GlobalOptions,
    global_options,
    yes_option,
)
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, node_not_found
from edge.tools.ctl.secrets import approval_prompt
from edge.trust import authority
from edge.util import files
from edge.util.text_utils import decode_text
from edge.util.units import DAY

TOKEN_LIFETIME = 7 * DAY  # hardware has to travel, and runs nothing before it is approved
RUNNING_WITHOUT_HUB = frozenset({"relayed", "cut from hub"})


class ReplaceRequest(Struct, frozen=True, kw_only=True):
    """The command's argument and options."""

    name: str
    file: Path | None
    expires: float
    hubs: tuple[str, ...]
    packages: Path | None
    encryption: EncryptionLabels
    old_id: str | None
    new_id: str | None
    powered_off: bool
    no_wait: bool
    timeout: float | None
    yes: bool


@click.command("replace")
@click.argument("name", shell_complete=COMPLETE_NODES)
@click.option(
    "--file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Write a join file instead of printing the join command.",
)
@click.option(
    "--expires",
    type=LIFETIME_PARAM,
    default=TOKEN_LIFETIME,
    help="How long the join token is valid (default: 7d).",
)
@click.option("--hub", "hubs", multiple=True, help="Hub URL that the device uses; repeatable.")
@click.option(
    "--packages",
    type=click.Path(path_type=Path),
    help="Folder with the device packages' SHA256SUMS, for the join command.",
)
@encryption_options
@click.option("--old-id", metavar="ID", help="Revoke this device, even if it is a replacement.")
@click.option("--new-id", metavar="ID", help="Approve the new device if it has this ID.")
@click.option(
    "--powered-off",
    is_flag=True,
    help="Confirm that the old device never runs again. Needed without a majority of voters.",
)
@click.option("--no-wait", is_flag=True, help="Do not wait for the new device to enrol.")
@click.option(
    "--timeout",
    type=DURATION_PARAM,
    help="Time limit for each step. By default, enrolment has none, and the others about 2m.",
)
@yes_option
@global_options
def replace_node(opts: GlobalOptions, /, **options: Any) -> None:  # noqa: ANN401 - ReplaceRequest
    """Replace a broken device with new hardware.

    This lists the data that will be lost, and revokes the device once you confirm. It then prints
    the join command, waits for the new device, and shows its ID for approval. The new device gets
    the name, site, labels, encryption, cordon, secrets and vote of the old one.

    You can stop the command and run it again later, on any operator's machine. --yes never revokes
    a replacement without --old-id, and never approves the new device: a script passes --new-id.
    """
    request = ReplaceRequest(**options)
    with open_fleet(opts.context) as fleet:
        device = fleet.snapshot.devices().get(request.name)
        former = former_devices.find_former_devices(fleet, request.name)
        _check_request(fleet, request, device, former)
        if device and _is_outgoing(fleet, request, device):
            former.append(device)
            device = None
        _require_predecessor(fleet, request.name, former)
        if device is None:
            _revoke_and_invite(fleet, request, former[-1])
            if request.no_wait:
                terminal.print_message(f"when it has joined, run `{_command(request)}` again")
                return
            timeout = math.inf if request.timeout is None else request.timeout
            device = _wait_for_enrolment(fleet, request, former, timeout)
        elif fleet.encryption_problem(device) and device.node is None and not request.no_wait:
            device = _wait_for_enrolment(fleet, request, former, request.timeout)
        _approve(fleet, request, device, former)
        _finish(fleet, request, device, former)


def _command(request: ReplaceRequest) -> str:
    return f"edgectl node replace {request.name}"


def _check_request(
    fleet: Fleet,
    request: ReplaceRequest,
    device: EnrolledDevice | None,
    former: Sequence[EnrolledDevice],
) -> None:
    fleet.require_full_operator()
    if not authority.is_fleet_wide_scope(fleet.local_operator.scope):
        raise CommandExit(ExitCode.NOT_ALLOWED, "only a fleet-wide operator may replace a device")
    if request.old_id == "" or request.new_id == "":
        raise click.UsageError("a device ID cannot be empty")
    ids = {each.id for each in (*former, device) if each}
    if ids and request.old_id and request.old_id not in ids:
        problem = f"{request.name} never had the ID {request.old_id}"
        raise CommandExit(ExitCode.NOT_FOUND, f"{problem}; see `edgectl get nodes -o json`")


def _require_predecessor(fleet: Fleet, name: str, former: Sequence[EnrolledDevice]) -> None:
    if former:
        return
    if all(row.name != name for row in fleet.snapshot.nodes()):
        raise node_not_found(name)
    problem = f"cannot replace {name}: this machine cannot verify the old device's enrolment"
    raise TrustError("unknown-device", f"{problem}; run `edgectl doctor`")


def _is_running(fleet: Fleet, device: EnrolledDevice) -> bool:
    rows = (row for row in fleet.snapshot.nodes() if row.id == device.id)
    return any(row.is_online or row.sickness or row.state in RUNNING_WITHOUT_HUB for row in rows)


def _is_outgoing(fleet: Fleet, request: ReplaceRequest, device: EnrolledDevice) -> bool:
    """Return whether ``device``, which has the name now, is the one to revoke and replace.

    It could instead be the replacement from an earlier run of this command. A replacement is
    replaced again only with ``--old-id``, or if it is offline and the user confirms. Being offline
    is not enough: it may be a power cut, or the hub may be lying.
    """
    is_replacement = bool(fleet.ledger.vouchers[device.enrolled.member.voucher].replaces)
    if request.old_id == device.id or not is_replacement:
        if request.new_id:
            problem = f"{device.name} ({device.id}) is not revoked yet"
            raise click.UsageError(f"{problem}; first run the command without --new-id")
        return True
    if request.old_id or request.new_id or not fleet.ledger.may_run(device.id):
        return False
    terminal.print_message(
        f"{device.name} is a replacement already; to replace it too, add --old-id {device.id}"
    )
    if _is_running(fleet, device):
        return False
    if request.yes or not terminal.is_interactive():
        problem = f"{device.name} is offline, and nothing was changed"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; bring it back, or add --old-id")
    return terminal.confirm(f"{device.name} is offline. Replace it again?")


def _revoke_and_invite(fleet: Fleet, request: ReplaceRequest, old: EnrolledDevice) -> None:
    """Revoke the old device if necessary, and issue a join token for the new one.

    A token that an earlier run wrote to ``--file`` is reused. Earlier tokens stay valid, because a
    device may be on its way to the site with one.
    """
    if request.new_id:  # a device that has an ID has a token too
        return
    is_revoked = old.name not in fleet.snapshot.devices()
    earlier = _token_in_file(fleet, request)
    unused = sorted(replacements.unused_tokens(fleet, old.name), key=lambda each: each.issued_at)
    labels, encryption = split_labels(former_devices.inherited_labels(old))
    if request.encryption is not None:
        encryption = dict(request.encryption)
    elif is_revoked and unused:  # an earlier run has chosen
        encryption = split_labels(unused[-1].labels)[1]
    check_choice(fleet, encryption, ())
    reusable = {each.id for each in unused if split_labels(each.labels)[1] == encryption}
    if is_revoked and earlier in reusable:
        terminal.print_message(f"{request.file} is still valid; enrol the new device with it")
        return
    if not is_revoked:
        _confirm_revocation(fleet, request, old)
        revocation_advice.fetch_advice_input(fleet)
    terms = TokenRequest(
        site=old.site,
        labels=labels | encryption,
        lifetime=request.expires,
        needs_approval=True,
        replaces=old.name,
        hubs=request.hubs,
        as_command=request.file is None,
        packages=request.packages,
    )
    revocation = None if is_revoked else build_next_revocation_list(fleet, devices=(old.id,))
    if earlier and request.file:
        files.remove(request.file)
    token, text = join_tokens.issue_token(fleet, terms, request.file, revocation)
    if revocation:
        terminal.print_message(f"{old.name}: revoked ({old.id})")
        revocation_advice.print_rotation_advice(fleet, {old.id})
    until = f"before {tables.format_time(token.closes_at)} UTC"
    if request.file:
        terminal.print_message(f"enrol the new device with {request.file} {until}")
    else:
        terminal.print_message(f"run this command on the new device {until}:")
        join_file_output.print_join_file(text, token.id)


def _token_in_file(fleet: Fleet, request: ReplaceRequest) -> str:
    """Return the ID of the token that an earlier run wrote to ``--file``; raise for other files."""
    content = files.read(request.file, at_most=joinfile.JOIN_MAX) if request.file else None
    if content is None:
        return ""
    problem = f"cannot write {request.file}: it exists, and is no join file for {request.name}"
    refusal = ConfigError(f"{problem}; choose another path")
    try:
        join = joinfile.parse(decode_text(content, "replace"))
    except ConfigError as error:
        raise refusal from error
    token = joinfile.voucher(join)
    if token.replaces != request.name or not fleet.ledger.has_had_root(join.root):
        raise refusal
    return token.id


def _confirm_revocation(fleet: Fleet, request: ReplaceRequest, old: EnrolledDevice) -> None:
    rows = fleet.snapshot.nodes()
    revocation_advice.print_data_loss(fleet, {old.id})
    is_needed = False
    if (voters := replacements.fetch_voters(fleet, old.site)) and old.id in voters.voters:
        online = vote_transfer.held_versions(voters, rows).keys() - {old.id}
        is_needed = not vote_transfer.is_majority(voters, online)
    if is_needed:
        terminal.print_message(
            f"warning: without {old.name}, no majority of the voters is online,"
            f" so no strict replica runs at {old.site}"
        )
    if _is_running(fleet, old):
        advice = f"move its data with `edgectl node drain {old.name} --wait`, and switch it off"
        if any(row.sickness for row in rows if row.id == old.id):
            advice = "switch it off, because it may not stop its replicas by itself"
        if is_needed or request.powered_off:
            raise CommandExit(ExitCode.FAILURE, f"cannot replace a running {old.name}; {advice}")
        terminal.print_message(
            f"warning: {old.name} was running when last seen; if it still is, first {advice}"
        )
    refusal = f"cannot revoke {old.name} without confirmation; add --yes"
    terminal.require_confirmation(f"Permanently revoke {old.name}?", refusal, is_yes=request.yes)
    fleet.snapshot.refresh()  # the answer may have taken long


def _wait_for_enrolment(
    fleet: Fleet, request: ReplaceRequest, former: Sequence[EnrolledDevice], timeout: float | None
) -> EnrolledDevice:
    old = {each.id for each in former}

    def obstacle(rows: Sequence[NodeRow]) -> str:
        named = (row for row in rows if row.name == request.name and row.state != "revoked")
        if new := [row for row in named if row.id not in old]:
            is_reported = all(row.encryption or not is_encrypted(row.labels) for row in new)
            return "" if is_reported else "enrolled, but has not reported its encryption yet"
        return "not enrolled yet (you can press Ctrl-C, and run this command again later)"

    replacements.wait_for_nodes(fleet, f"the new {request.name}", obstacle, timeout)
    fleet.snapshot.refresh()
    return device_actions.find_devices(fleet, (request.name,))[0]


def _approve(
    fleet: Fleet,
    request: ReplaceRequest,
    device: EnrolledDevice,
    former: Sequence[EnrolledDevice],
) -> None:
    rejection = f"if it is not yours, run `{_command(request)} --old-id {device.id}`"
    if request.new_id not in {None, device.id}:
        problem = f"{device.name} has enrolled as {device.id}, not as {request.new_id}"
        raise CommandExit(ExitCode.NOT_ALLOWED, f"{problem}; {rejection}")
    if request.encryption is not None and request.encryption != split_labels(device.labels)[1]:
        problem = f"{device.name} has enrolled with a join token that has other encryption options"
        advice = f"to replace it again, add --old-id {device.id}"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
    document = device_actions.prepare_approval(fleet, device)
    was_cordoned = former_devices.was_unschedulable(former)
    if document is None:
        if was_cordoned:
            _restore_cordon(fleet, device)
        return
    if not (request.new_id or _is_identity_confirmed(fleet, device)):
        advice = "add --new-id with the ID that `edge-node status` shows on the device"
        raise CommandExit(ExitCode.FAILURE, f"{device.name} is not approved: {advice}; {rejection}")
    if was_cordoned and fleet.was_never_approved(device):
        document = approval.with_scheduling_state(document, "cordoned")
    device_actions.submit_approvals(fleet, [document])
    if document.scheduling != "active":
        advice = f"to let it run replicas, run `edgectl node uncordon {device.name}`"
        terminal.print_message(f"{device.name}: stays unschedulable; {advice}")


def _restore_cordon(fleet: Fleet, device: EnrolledDevice) -> None:
    """Cordon a replacement device, because the device that it replaces was cordoned or drained.

    If an operator has changed the new device's settings since approving it, only print a note.
    """
    if device.node is None or device.node.scheduling != "active":
        return
    if device.node.version > 1:
        advice = f"to keep replicas off it, run `edgectl node cordon {device.name}`"
        terminal.print_message(f"note: unlike the old device, it is schedulable; {advice}")
        return
    settings = fleet.next_device_settings_version(device)
    fleet.submit(approval.with_scheduling_state(settings, "cordoned"))
    terminal.print_message(f"{device.name}: cordoned, like the old device")


def _is_identity_confirmed(fleet: Fleet, device: EnrolledDevice) -> bool:
    """Show the new device's ID, and return whether the user approves the device."""
    joined_at = next((row.joined_at for row in fleet.snapshot.nodes() if row.id == device.id), 0.0)
    terminal.print_message(f"new device {approval_prompt.describe_device(device, joined_at)}")
    if why := fleet.bulk_approval_blocker(device):
        terminal.print_message(f"warning: {why}")
    question = "Approve it? Compare the ID with `edge-node status` on the device first."
    return terminal.is_interactive() and terminal.confirm(question)


def _finish(
    fleet: Fleet, request: ReplaceRequest, device: EnrolledDevice, former: Sequence[EnrolledDevice]
) -> None:
    """Finish a replacement: send ``device`` its secrets, and make it a voter if necessary.

    ``former`` are the revoked devices that had its name, whose vote it inherits. If sending the
    secrets fails, the vote is still transferred, and the error is raised afterwards.
    """
    replacements.revoke_unused_tokens(fleet, device.name)
    settings = fleet.ledger.nodes[device.id]
    replacements.wait_for_documents(
        fleet, device, {settings.stream: settings.version}, request.timeout
    )
    failure = None
    try:
        replacements.send_secrets(fleet, device, request.timeout)
    except (CommandExit, TrustError) as error:
        failure = error
    old = frozenset(each.id for each in former)
    transfer = VoteTransfer(old=old, new=device.id, is_old_off=request.powered_off)
    if replacements.is_vote_pending(fleet, device, transfer):
        replacements.transfer_vote(fleet, device, transfer, request.timeout)
    if failure:
        advice = f"correct this, then run `{_command(request)}` again:"
        terminal.print_message(f"{device.name} may lack secrets; {advice}")
        raise failure
    _print_result(fleet, device)


def _print_result(fleet: Fleet, device: EnrolledDevice) -> None:
    voters = fleet.ledger.voters.get(device.site)
    role = ", and votes" if voters and device.id in voters.voters else ""
    terminal.print_message(f"{device.name}: replaced; {device.id} has its secrets{role}")
    if voters:
        online = vote_transfer.held_versions(voters, fleet.snapshot.nodes())
        if not vote_transfer.is_majority(voters, online):
            terminal.print_message(
                f"warning: no strict replica runs at {device.site} until more of its voters"
                f" return or are replaced; see `edgectl site voters {device.site}`"
            )
        for voter in voter_status.site_voter_status(fleet.ledger, device.site).gone:
            terminal.print_message(f"warning: voter {voter} of {device.site} is not replaced yet")
    for slot in _unrestored_replicas(fleet, device):
        terminal.print_message(
            f"note: {slot} is not back yet; unless another device has its data, it first restores"
            f" its backup. `edgectl why {slot}` shows the progress, or what blocks it"
        )
    terminal.print_message("`edgectl status` shows when its replicas and copies are back")


def _unrestored_replicas(fleet: Fleet, device: EnrolledDevice) -> list[str]:
    """Return the replicas with ``backup`` that are down, and may have been on the old device."""
    deployments = fleet.snapshot.deployments().values()
    owners = {(each.name, w.name) for each in deployments for w in each.workloads if w.backup}
    if not owners:
        return []
    return [
        row.slot
        for row in fleet.hub.replicas("")
        if (row.deployment, row.workload) in owners and not row.healthy
        if row.site in {"", device.site} and slot_kinds.is_allowed_at_site(row.slot, device.site)
        if replicated.may_have_data(row.slot, device.name)
    ]
