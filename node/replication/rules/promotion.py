"""Decides about an operator's `promote`. Functions raise `ConfigError` to refuse it."""

from msgspec.structs import replace

from edge.errors import ConfigError
from edge.remote.bodies import PromoteVolumeRequest
from edge.util.text_utils import join_truncated
from node.replication.model.inputs import RecordChange, UnitInput
from node.replication.model.lineage import Lineage, Takeover, epoch_hash
from node.replication.model.models import Snapshot, VolumeSpec
from node.replication.model.records import Replacement, UnitRecord
from node.replication.rules import divergence, leaders, outdated, primary, standby, waiting
from node.replication.rules.machine import UnitMachine
from node.replication.rules.standby import StandbyRules

BUSY = "the device is working on that data; try again shortly"


def promote(machine: UnitMachine, inputs: UnitInput, request: PromoteVolumeRequest) -> RecordChange:
    """Return the change that makes the device's own data the original, in place of a lost one."""
    if inputs.leader:
        return leaders.promote(inputs, inputs.leader, request, standby.new_primary(inputs))
    record = inputs.record
    rival = inputs.primary
    if rival and (rival.notice.is_running or not record or record.role == "copy"):
        why = f"{inputs.name(rival.device)} has the original, and is online"
        raise _refusal(inputs, f"{why}; to replace it, choose a version with --from")
    if record and record.role in {"primary", "released"}:
        return _promote_original(inputs, record, request)
    _require_idle(machine, inputs)
    if record and machine.copy:
        return _promote_copy(machine, inputs, request)
    if not (request.allow_empty or inputs.local.has_volumes):
        advice = _intact_copy_advice(inputs, None) or "--empty starts without data"
        raise _refusal(inputs, f"the device has no complete copy; {advice}")
    if inputs.local.missing_volumes and not request.allow_empty:
        missing = join_truncated(inputs.local.missing_volumes)
        advice = "restore that too, or use --empty to start without it"
        raise _refusal(inputs, f"the device lacks volume {missing}; {advice}")
    source = "from the volumes here" if inputs.local.has_volumes else "without data"
    return RecordChange(standby.new_primary(inputs), f"promoted by an operator; it starts {source}")


def choose_copy(
    machine: UnitMachine, inputs: UnitInput, request: PromoteVolumeRequest
) -> RecordChange:
    """Return the change that makes the copy the original, even in place of one that is in use."""
    require_replaceable(inputs)
    _require_idle(machine, inputs)
    if machine.copy is None:
        raise _refusal(inputs, "the device has no complete copy")
    change = _promote_copy(machine, inputs, request)
    assert change.record is not None  # noqa: S101 - a promotion has one
    history = replace(change.record.history, is_chosen=True)
    return replace(change, record=_as_replacement(inputs, change.record.with_history(history)))


def choose_version(
    machine: UnitMachine,
    inputs: UnitInput,
    request: PromoteVolumeRequest,
    volumes: tuple[VolumeSpec, ...],
) -> RecordChange:
    """Return the change that makes other volumes, or staged ones, the original."""
    require_replaceable(inputs)
    record = inputs.record
    copy = machine.copy
    rival = inputs.primary
    if record and record.role != "primary":
        _require_idle(machine, inputs)
    names = {each.name for each in volumes}
    missing = sorted({*inputs.unit.volumes} - names)
    if missing and not request.allow_empty:
        advice = "if it was empty or did not exist yet, add --empty"
        raise _refusal(inputs, f"that version lacks volume {join_truncated(missing)}; {advice}")
    own = copy.lineage if copy else record.lineage if record else Lineage()
    generation = outdated.next_generation(inputs, own.generation)
    new = replace(standby.new_primary(inputs), role="promoting")
    lineage = replace(new.lineage, generation=generation)
    is_redundant = rival and rival.notice.is_settled and rival.notice.position.epoch == own.epoch
    marks = copy.marks if copy else (record or new).history.marks
    sources = request.source.volumes if request.source else {}
    is_partial = any(name == source for name, source in sources.items())
    history = replace(
        new.history,
        marks=replace(
            marks.with_new_series(lineage.epoch),
            is_unverified=False,
            writer=0,
            finished=(),
            history=0,
        ),
        is_chosen=True,
        is_staged=True,
        cause=replace(inputs.cause(divergence.REPLACED), is_partial=is_partial),
        replacement=Replacement(
            sources={k: v for k, v in sources.items() if k != v and k in names},
            copy=None if is_redundant else copy,
        ),
    )
    snapshot = Snapshot(unit=inputs.unit, volumes=volumes, lineage=lineage, sync=0)
    new = _as_replacement(inputs, replace(new, lineage=lineage, snapshot=snapshot, history=history))
    if leader := inputs.leader:
        new = leaders.choose(inputs, new, is_loss=leader.is_blocked)
    return RecordChange(new, "an operator promoted another version; the previous one is set aside")


def _as_replacement(inputs: UnitInput, new: UnitRecord) -> UnitRecord:
    """Return the ``new`` primary's record, noting which data an operator's promotion replaces.

    That is the present primary's data, on a neighbour or on this device. Standbys with copies of it
    then set them aside as replaced by an operator, and do not report a fork.
    """
    takeovers = new.history.divergence.takeovers
    if rival := inputs.primary:
        takeovers += (Takeover(epoch_hash(*rival.notice.rank[:2])),)
    elif inputs.record and inputs.record.role == "primary":
        lineage = inputs.record.lineage
        takeovers += (Takeover(epoch_hash(lineage.generation, lineage.epoch)),)
    return new.with_divergence(takeovers=takeovers, is_replaced=True)


def require_replaceable(inputs: UnitInput) -> None:
    """Refuse if the device with the original would not give it up."""
    if (rival := inputs.primary) is None or inputs.settings is None:
        return
    name = inputs.name(rival.device)
    if not rival.notice.keeps_points:
        advice = "upgrade it, or power it off"
        raise _refusal(inputs, f"edge-node on {name} is too old to give up its data; {advice}")
    refusals = {rival.device: inputs.refusals.get(rival.device), inputs.me: inputs.own_refusal}
    for device, why in refusals.items():
        if why:
            raise _refusal(inputs, f"the data cannot move, because {inputs.name(device)} {why}")


def _promote_original(
    inputs: UnitInput, record: UnitRecord, request: PromoteVolumeRequest
) -> RecordChange:
    history = record.history
    new = record.with_history(replace(history, outlived=record.standbys)).as_primary()
    text = "an operator promoted the data here"
    if history.vanished:
        if not request.allow_empty:
            advice = _intact_copy_advice(inputs, None) or "--empty starts without them"
            volumes = join_truncated(history.vanished)
            raise _refusal(inputs, f"the files of volume {volumes} have vanished; {advice}")
        text += "; the standbys keep their copies as diverged"
        return RecordChange(standby.new_primary(inputs), text)
    if request.allow_empty:
        text += "; nothing was emptied, because --empty only replaces missing data"
    if device := outdated.newer_device(inputs, history):
        text += f"; any newer data on {inputs.name(device)} will be kept as diverged"
    return RecordChange(primary.with_highest_generation(inputs, new), text)


def _promote_copy(
    machine: UnitMachine, inputs: UnitInput, request: PromoteVolumeRequest
) -> RecordChange:
    record = inputs.record
    state = machine.state
    copy = machine.copy
    assert record and copy and isinstance(state, StandbyRules)  # noqa: S101, PT018 - as checked
    promoted = standby.promotion(inputs, record, copy)
    if copy.is_damaged and not request.allow_damaged:
        last_resort = "restore a backup, or use --allow-damaged to start from it anyway"
        advice = _intact_copy_advice(inputs, copy) or last_resort
        raise _refusal(inputs, f"the copy {waiting.DAMAGED}; {advice}")
    if copy.is_damaged:
        text = "an operator promoted a damaged copy; files may be missing or changed"
        return RecordChange(promoted, text)
    promoted = promoted.with_divergence(takeovers=(divergence.describe_takeover(copy),))
    text = "an operator promoted a copy"
    lag = state.lag(machine.original, inputs)
    newer = inputs.name(outdated.newer_device(inputs, record.history))
    is_dated = lag != float("inf") and not newer
    if is_dated:
        text += f" that lacks at most the last {lag:.1f} s of writes before contact was lost"
        text += ", and any later ones"
    if newer := waiting.better_copy(inputs, copy) or newer:
        text += f"; the newer data on {newer} is kept as diverged"
    if missing := copy.missing_volumes(inputs.unit):
        text += f"; volume {join_truncated(missing)} is not in the copy, and starts empty"
    return RecordChange(promoted, text, lag if is_dated else None)


def _require_idle(machine: UnitMachine, inputs: UnitInput) -> None:
    record = inputs.record
    state = machine.state
    if record is None:
        return
    if record.role == "copy" and machine.problem and not machine.order:
        why = f"the device cannot check its copy: {machine.problem}"
        raise _refusal(inputs, f"{why}; fix that, or use another copy or a backup")
    is_ready = record.role == "copy" and isinstance(state, StandbyRules) and state.is_inspected
    if machine.order or not is_ready:
        raise _refusal(inputs, BUSY)


def _intact_copy_advice(inputs: UnitInput, own: Snapshot | None) -> str:
    name = waiting.better_copy(inputs, own)
    return name and f"{name} has an intact copy: run `{inputs.promotion(name).command}`"


def _refusal(inputs: UnitInput, reason: str) -> ConfigError:
    return ConfigError(f"cannot promote {inputs.volume_name}: {reason}")
