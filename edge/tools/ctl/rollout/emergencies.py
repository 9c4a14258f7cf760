"""Implements ``--now``, which makes a revision or a secret ignore update windows and ``busy``.

``--now`` is a signed rollout command. It is submitted separately, after the revision, so it works
the same for a revision that has been waiting for days. It neither pauses nor resumes a rollout.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from edge.documents import Control, Deployment, schemas
from edge.documents.operator_signed import EMERGENCY_SECRETS_MAX, Emergency
from edge.errors import ConfigError
from edge.rollout import strategies
from edge.tools.ctl.fleet.fleet import Fleet, check_hub_supports_documents
from edge.tools.ctl.rollout.control import RolloutAction
from edge.util.text_utils import join_truncated


def require_support(fleet: Fleet, revision: Deployment, planned: Iterable[str] = ()) -> None:
    """Raise if the hub or one of a deployment's devices is too old for ``--now``.

    The devices that have its replicas are checked, and those in ``planned``, which will get one.
    Also raises if this machine has only a restricted key.
    """
    fleet.require_full_operator()
    control = _blank_control(fleet, revision)
    check_hub_supports_documents([control], fleet.hub)
    hosts = {*planned, *(row.node for row in fleet.snapshot.replicas(revision.name))}
    required = schemas.required_schema(control)[0]
    devices = (each for each in fleet.snapshot.nodes() if each.name in hosts)
    if old := join_truncated(each.name for each in devices if 0 < each.schema < required):
        advice = "upgrade it first, or deploy without `window`"
        raise ConfigError(f"cannot use `--now`: edge-node on {old} is too old for it; {advice}")


def free_revision(fleet: Fleet, revision: Deployment, *, is_undo: bool = False) -> None:
    """Sign ``--now`` for the newest revision, which then ignores update windows and `busy`.

    An undo also skips the waves.
    """
    control = _next_control(fleet, revision)
    before = control.emergency or Emergency()
    digest = fleet.ledger.heads[revision.stream].digest
    emergency = replace(before, revision=digest, is_undo=is_undo or before.is_undo)
    if is_undo and (rollout := revision.rollout):
        control = replace(control, wave=len(rollout.waves))
        if control.action == "resume" and strategies.get_strategy(rollout.strategy).has_two_sets:
            control = replace(control, action="promote")
    fleet.submit(replace(control, emergency=emergency))
    waits = "waves, windows" if is_undo else "windows"
    message = f"{revision.name}: revision {revision.version} ignores {waits} and busy replicas"
    if control.action == "pause":
        message += f", but stays paused until `edgectl rollout resume {revision.name}`"
    fleet.ui.print_message(message)


def free_secrets(fleet: Fleet, revision: Deployment, versions: Mapping[str, int]) -> None:
    """Sign ``--now`` for these secret versions, so that they restart even busy replicas."""
    control = _next_control(fleet, revision)
    before = control.emergency or Emergency()
    earlier = [each for each in before.secrets.items() if each[0] not in versions]
    secrets = dict([*earlier, *versions.items()][-EMERGENCY_SECRETS_MAX:])
    fleet.submit(replace(control, emergency=replace(before, secrets=secrets)))


def record_undo(fleet: Fleet, revision: Deployment) -> None:
    """Record that the newest revision is an undo, by signing a rollout command.

    Otherwise a later `rollout undo --now` would revert this undo, instead of speeding it up. The
    command is needed only if an update window or a ``busy`` probe can delay the rollout. It is
    skipped if the hub or a device is too old for it, because they could not read later commands.
    """
    has_window = revision.rollout is not None and revision.rollout.window is not None
    if not (has_window or revision.lets_sites_wait):
        return
    try:
        require_support(fleet, revision)
    except ConfigError:
        return
    control = _next_control(fleet, revision)
    emergency = replace(control.emergency or Emergency(), is_undo=True)
    fleet.submit(replace(control, emergency=emergency))


def is_recorded_undo(fleet: Fleet, revision: Deployment) -> bool:
    control = _last_control(fleet, revision)
    return control is not None and control.emergency is not None and control.emergency.is_undo


def _last_control(fleet: Fleet, revision: Deployment) -> Control | None:
    fleet.snapshot.documents(f"control/{revision.name}", warn=False)
    control = fleet.ledger.controls.get(revision.name)
    return control if control and control.target == revision.version else None


def _next_control(fleet: Fleet, revision: Deployment) -> Control:
    """Return a new version of a revision's rollout command that changes nothing yet.

    It keeps the last command's action and wave, and any pause. The caller adds the ``--now``
    settings to it.
    """
    last = _last_control(fleet, revision)
    view, _ = fleet.hub.get_rollout_status(revision.name)
    action: RolloutAction = last.action if last else "resume"
    if view and (view.version, view.phase) == (revision.version, "paused"):
        action = "pause"  # any other command would end a pause that a failure has caused
    return replace(
        _blank_control(fleet, revision),
        version=fleet.store.next_document_version(f"control/{revision.name}"),
        action=action,
        wave=last.wave if last else 0,
        emergency=last.emergency if last else None,
    )


def _blank_control(fleet: Fleet, revision: Deployment) -> Control:
    return Control(
        fleet=revision.fleet,
        name=revision.name,
        version=1,
        target=revision.version,
        action="resume",
        issued_at=fleet.now(),
        scope=fleet.deployment_permission_scope(revision.name),
        emergency=Emergency(),
    )
