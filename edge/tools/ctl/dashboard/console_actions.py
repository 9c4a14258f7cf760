"""The console's actions: what each shows before it is signed, and how it is confirmed.

The action and its target come from a link that the hub may have made up. They only select what
is previewed; the operator's click is the consent.
"""

import codecs
import re
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from edge import names
from edge.api.nodes import ReplicaRow
from edge.errors import ConfigError, EdgeError
from edge.model import conditions
from edge.remote import exec_stream
from edge.remote.bodies import DeviceLogsRequest
from edge.tools.ctl.actions import devices, reboots, replicas, rollouts, unlocks
from edge.tools.ctl.actions import secrets as secret_actions
from edge.tools.ctl.dashboard import console_backups
from edge.tools.ctl.deploy.previews import brief_text, data_warnings
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.logs import selection
from edge.tools.ctl.logs.formatting import LogFormatter
from edge.tools.ctl.logs.lines import LogTarget
from edge.tools.ctl.logs.log_printer import LogPrinter
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.remote import call_client, targets
from edge.tools.ctl.remote.stream import DeviceStream
from edge.tools.ctl.rollout.control import RolloutAction

SUPPORT_ACTIONS = frozenset({"logs", "device-logs", "restart", "run", "reboot"})
PAST_LOG_LINES = 100  # as in `edgectl logs`, to spare metered links
PAST_LOG_LINES_CHOICES = {str(each): each for each in (PAST_LOG_LINES, 1000, 5000)}
SYNC_PREVIEW = "Approved devices get the secrets and registry logins that they lack, in your scope."


class Output(Protocol):
    """The page that shows a running action."""

    past_lines: int
    """How many earlier lines of each log the operator has asked for."""

    def send(self, **fields: object) -> None:
        """Send a message to the page's script."""

    def write(self, text: str) -> None:
        """Append a program's output."""

    def is_closed(self) -> bool:
        """Return whether the operator has left the page."""

    def is_expired(self) -> bool:
        """Return whether the user's login is so old that the login proxy must check it again."""


class Proposal(Struct, frozen=True, kw_only=True):
    """A prepared action that has not been signed."""

    title: str
    button: str
    lines: Sequence[str]
    back: str
    """The path of the dashboard page that shows the result."""
    content: object
    """What will be signed, without times. It must not change between preview and click."""
    submit: Callable[[Output], None]
    question: str = ""
    answer: str = ""
    """The text that the operator must type. It is never sent to the page."""

    def is_confirmed_by(self, typed: str) -> bool:
        """Compare the answer; a device's screen shows its ID in groups and without ``d-``."""
        text = re.sub(r"\s", "", typed).lower()
        return self.answer in {text, f"d-{text}"}


def prepare(fleet: Fleet, action: str, target: str) -> Proposal:
    """Prepare an action without signing anything; raise if it is not possible now."""
    is_replica = action in {"logs", "restart", "run", "backups"} and names.SLOT.fullmatch(target)
    if action not in ACTIONS or not (is_replica or names.is_name(target)):
        raise ConfigError("this link has an unknown action or target; upgrade edgectl")
    fleet.snapshot.trusted_keys()
    if action in SUPPORT_ACTIONS:
        fleet.require_remote_calls()
    else:
        fleet.require_full_operator()
    return ACTIONS[action](fleet, target)


def _logs(fleet: Fleet, target: str) -> Proposal:
    def find(rows: tuple[ReplicaRow, ...]) -> tuple[LogTarget, ...]:
        valid = (row for row in rows if names.SLOT.fullmatch(row.slot))
        own = [row for row in valid if target in {row.slot, names.deployment_of(row.slot)}]
        return selection.find_log_sources(target, (), own, tuple)

    sources = find(call_client.candidate_replicas(fleet, target))
    for source in sources:
        call_client.verify_enrolment(fleet, source.node)
    return Proposal(
        title=f"Logs of {target}",
        button="Follow logs",
        lines=[f"{each.slot} on {each.node}" for each in sources],
        back=f"/deployments/{names.deployment_of(target)}",
        content=target,
        submit=partial(_follow_logs, fleet, sources, find),
    )


def _device_logs(fleet: Fleet, name: str) -> Proposal:
    sources = (LogTarget(name),)
    return Proposal(
        title=f"Logs of {name}",
        button="Follow logs",
        lines=[f"The events of {name}, and the output of all its containers."],
        back=f"/nodes/{name}",
        content=call_client.verify_enrolment(fleet, name).device,
        submit=partial(_follow_logs, fleet, sources, lambda _: sources),
    )


def _follow_logs(
    fleet: Fleet,
    sources: tuple[LogTarget, ...],
    find: Callable[[tuple[ReplicaRow, ...]], tuple[LogTarget, ...]],
    output: Output,
) -> None:
    formatter = LogFormatter(has_names=len(sources) > 1 or not sources[0].slot, has_times=True)
    printer = LogPrinter(
        fleet=fleet,
        request=DeviceLogsRequest(lines=output.past_lines, since=None, follow=True),
        format_line=lambda line: formatter.format_line(line).encode(),
        find_targets=find,
        write=lambda content: output.write(content.decode()),
        is_cancelled=lambda: output.is_closed() or output.is_expired(),
    )
    code = printer.run(sources)
    if output.is_expired():
        raise CommandExit(ExitCode.TIMED_OUT, "a log is followed for one hour; start again")
    if code:
        raise CommandExit(code, "cannot read every log; the output has the reason")


def _restart(fleet: Fleet, slot: str) -> Proposal:
    rows = replicas.prepare_restart(fleet, slot)

    def submit(_: Output) -> None:
        for row in rows:
            replicas.submit_restart(fleet, row, recreate=False)

    return Proposal(
        title=f"Restart {slot}",
        button="Restart",
        lines=[_describe_restart(row) for row in rows],
        back=f"/deployments/{names.deployment_of(slot)}",
        content=[_verify_replica(fleet, row, slot) for row in rows],
        submit=submit,
    )


def _describe_restart(row: ReplicaRow) -> str:
    """The last report may be out of date, so it is the device that refuses."""
    if conditions.find(row, conditions.HOLD, conditions.HOURS_HOLD):
        return (
            f"It is outside its operating hours, so {row.node} will refuse the restart. "
            "It starts by itself when they begin."
        )
    return f"Its container on {row.node} stops and starts again."


def _run(fleet: Fleet, slot: str) -> Proposal:
    row = replicas.prepare_run(fleet, slot, "")
    run = replicas.JobRun(job=slot, replica=row)
    return Proposal(
        title=f"Run {slot}",
        button="Run",
        lines=[f"The job runs now on {row.node}. Leaving this page does not stop it."],
        back=f"/deployments/{names.deployment_of(slot)}",
        content=_verify_replica(fleet, row, slot),
        submit=lambda output: replicas.submit_run(fleet, run, partial(_copy_output, output)),
    )


def _verify_replica(fleet: Fleet, row: ReplicaRow, slot: str) -> tuple[str, int]:
    """Check the hub's row against signed documents; return the device's ID and the revision."""
    revision = fleet.snapshot.newest_revision(names.deployment_of(slot))
    if row.slot != slot or revision is None:
        raise not_found(f"cannot find a replica {slot!r}; see `edgectl ps`")
    return call_client.verify_enrolment(fleet, row.node).device, revision.version


def _copy_output(output: Output, stream: DeviceStream) -> int:
    new_decoder = partial(codecs.getincrementaldecoder("utf-8"), "replace")
    decoders: dict[bytes, codecs.IncrementalDecoder] = defaultdict(new_decoder)
    code = 0
    while (piece := stream.take()) is not None:
        kind = piece[:1]
        if kind == exec_stream.EXIT:
            code = exec_stream.decode_exit_code(piece[1:])
        elif kind in {exec_stream.STDOUT, exec_stream.STDERR}:
            output.write(decoders[kind].decode(piece[1:]))
    return code


def _backups(fleet: Fleet, slot: str) -> Proposal:
    row = targets.pick_replica(call_client.candidate_replicas(fleet, slot), slot)
    site = fleet.ledger.site_of(call_client.verify_enrolment(fleet, row.node).device)
    return Proposal(
        title=f"Backups of {slot}",
        button="Browse",
        lines=[f"Browse and download the files of backups and restore points at site {site}."],
        back=f"/deployments/{names.deployment_of(slot)}",
        content=site,
        submit=partial(console_backups.send_versions, fleet, slot, site),
    )


def _approve(fleet: Fleet, name: str) -> Proposal:
    """Approve a device if necessary, and send its secrets; a retry does the remaining part."""
    (device,) = devices.find_devices(fleet, (name,))
    document = devices.prepare_approval(fleet, device)
    if document is None:
        return _send_secrets(fleet, name, device.id)

    def submit(_: Output) -> None:
        devices.submit_approvals(fleet, [document])
        _sync_secrets(fleet, name)

    lines = [
        f"{name} at site {device.site} may then run workloads and receive secrets.",
        SYNC_PREVIEW,
    ]
    if warning := fleet.bulk_approval_blocker(device):
        lines.append(f"warning: {warning}")
    return Proposal(
        title=f"Approve {name}",
        button="Approve",
        lines=lines,
        back=f"/nodes/{name}",
        content=(replace(document, issued_at=0.0), warning),
        submit=submit,
        question="Type the ID that the device shows on its own screen or in edge-node status",
        answer=device.id,
    )


def _send_secrets(fleet: Fleet, name: str, device_id: str) -> Proposal:
    return Proposal(
        title=f"Send secrets to {name}",
        button="Send secrets",
        lines=[f"{name} is approved already.", SYNC_PREVIEW],
        back=f"/nodes/{name}",
        content=device_id,
        submit=lambda _: _sync_secrets(fleet, name),
    )


def _sync_secrets(fleet: Fleet, name: str) -> None:
    try:
        secret_actions.sync_for_device(fleet, name)
    except EdgeError as error:
        problem = f"{name} is approved, but may still lack secrets: {error}"
        raise CommandExit(ExitCode.FAILURE, problem) from error


def _reboot(fleet: Fleet, name: str) -> Proposal:
    downtime = reboots.prepare_reboots(fleet, (name,))
    reboots.require_updater(fleet, name)
    return Proposal(
        title=f"Reboot {name}",
        button="Reboot",
        lines=["Replicas that can move go to neighbours first.", *downtime],
        back=f"/nodes/{name}",
        content=(call_client.verify_enrolment(fleet, name).device, downtime),
        submit=lambda _: reboots.submit_reboot(fleet, name, now=False),
        question=f"Type “{name}” to confirm",
        answer=name,
    )


def _unlock(fleet: Fleet, name: str) -> Proposal:
    unlocks.require_permission(fleet)
    prepared = unlocks.prepare_unlock(fleet, name, unlocks.operator_keys(fleet))
    if prepared is None:
        raise CommandExit(ExitCode.FAILURE, f"{name} is not locked")

    def submit(_: Output) -> None:
        unlocks.submit_unlock(fleet, prepared)
        unlocks.wait_for_restarts(fleet, (name,))

    lines = [prepared.describe(), "Whoever has the unlocked device can read its data and secrets."]
    if prepared.has_moved:
        lines.append(f"warning: {unlocks.THEFT_WARNING}")
    return Proposal(
        title=f"Unlock {name}",
        button="Unlock",
        lines=lines,
        back=f"/nodes/{name}",
        content=prepared,
        submit=submit,
        question=f"Type “{name}” to confirm that it is at its site",
        answer=name,
    )


def _control(action: RolloutAction, fleet: Fleet, name: str) -> Proposal:
    prepared = rollouts.prepare_control(fleet, name, action)
    result = f"The hub accepted the {action}. Go back to the dashboard to follow the rollout."
    return Proposal(
        title=f"{action.capitalize()} revision {prepared.order.target} of {name}",
        button=action.capitalize(),
        lines=[prepared.preview],
        back=f"/deployments/{name}",
        content=replace(prepared.order, issued_at=0.0),
        submit=lambda _: rollouts.submit_control(fleet, replace(prepared, result=result)),
    )


def _undo(fleet: Fleet, name: str) -> Proposal:
    draft = rollouts.prepare_undo(fleet, name, None)
    lines = brief_text.format_update(draft.plan).splitlines()
    if warning := data_warnings.replaced_project_warning(draft.running, draft.deployment):
        lines.append(warning)
    # Sealing is random, so secrets are compared by name, recipient and version.
    secrets = [(each.stream, each.counter) for each in draft.secret_changes.documents]
    voters = [replace(each, issued_at=0.0) for each in draft.voters]
    return Proposal(
        title=f"Undo the last change to {name}",
        button="Undo",
        lines=lines,
        back=f"/deployments/{name}",
        content=(replace(draft.deployment, issued_at=0.0), secrets, voters),
        submit=lambda _: rollouts.submit_undo(fleet, draft, None),
        question=f"Type “{name}” to confirm",
        answer=name,
    )


ACTIONS: Mapping[str, Callable[[Fleet, str], Proposal]] = {
    "logs": _logs,
    "device-logs": _device_logs,
    "restart": _restart,
    "run": _run,
    "backups": _backups,
    "approve": _approve,
    "reboot": _reboot,
    "unlock": _unlock,
    "pause": partial(_control, "pause"),
    "resume": partial(_control, "resume"),
    "promote": partial(_control, "promote"),
    "abort": partial(_control, "abort"),
    "undo": _undo,
}
