"""Plans the secrets that accompany a revision."""

from contextlib import suppress

from edge import trust
from edge.ctl.deploy.loading.request import DeployRequest
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES
from edge.ctl.secrets import approval_prompt, eligibility, handover, registry_logins
from edge.ctl.secrets.distribution import SecretChanges, SecretDistributor
from edge.documents import Deployment
from edge.errors import TrustError


def seal_secrets(fleet: Fleet, request: DeployRequest, deployment: Deployment) -> SecretChanges:
    """Return the device approvals and encrypted secrets that a deployment needs.

    A dry run only predicts them.
    """
    is_dry = request.is_dry
    logins = () if is_dry else registry_logins.logins_for_deployment(fleet, deployment)
    if is_handover := handover.is_handover(fleet, deployment):
        fleet.snapshot.secrets(f"{deployment.name}/")  # they may exist even if it uses none
    elif logins:
        fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES)
    elif not any(workload.secrets for workload in deployment.workloads):
        return SecretChanges()

    rows = request.expected_status(fleet.snapshot)
    ask = approval_prompt.make_approval_prompt(fleet.ui, rows.nodes, is_yes=request.is_yes)
    holders = eligibility.load_eligibility(fleet, rows, ask)
    distributor = SecretDistributor(holders=holders, given=request.given)
    if is_handover:
        changes = handover.reseal_secrets(distributor, deployment, is_dry=is_dry)
    elif is_dry:
        return distributor.preview_secret_recipients(deployment)
    else:
        changes = distributor.seal_for_deployment(deployment)
    for login in logins:
        changes.extend(registry_logins.share_registry_login(distributor, login, [deployment]))
    return changes


def changed_secrets(fleet: Fleet, request: DeployRequest) -> tuple[str, ...] | None:
    """Return the ``deployment/name`` of each secret whose value a Compose file changes.

    A new value needs no new revision, so the deploy preview would not show it. Comparing values
    needs the operator's key; a dry run returns None if the key is locked.
    """
    used = {name for workload in request.workloads for name in workload.secrets}
    given = {f"{request.name}/{name}": request.given[name] for name in used & {*request.given}}
    sealed = sorted(given.keys() & fleet.snapshot.boxes.keys())
    if not sealed:
        return ()
    if request.is_dry and not fleet.is_key_unlocked:
        return None
    changed = []
    for name in sealed:
        with suppress(TrustError):  # deploy sets a value that it cannot open again
            box = fleet.snapshot.boxes[name]
            opener = fleet.operator_key.opener
            if trust.open_secret(box, opener, fleet.ledger) == given[name]:
                continue
        changed.append(name)
    return tuple(changed)
