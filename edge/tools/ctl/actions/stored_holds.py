"""Ends a hold that `edgectl` 0.6.0 has stored in a revision. That takes a new revision.

UNTIL 0.8.0: later releases store no hold in a revision.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from edge.documents import Deployment
from edge.errors import ConfigError
from edge.model import control_labels
from edge.tools.ctl.deploy import pipeline
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.deploy.revisions import stored_holds, undo
from edge.tools.ctl.deploy.revisions.site_waves import RolloutDevice
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.rollout.current_revision import CurrentRevision


def prepare_release(
    fleet: Fleet, current: CurrentRevision, site: str, *, leaves_data: bool = False
) -> PreparedDeploy:
    """Prepare the revision without a site's hold. If it is rolled back, the site is held again."""
    newest = current.newest
    base = current.effective
    problem = f"cannot end the hold of {newest.name} at site {site}"
    if not (current.has_passed or current.is_rolled_back):
        advice = f"wait with `edgectl rollout watch {newest.name}`"
        raise ConfigError(f"{problem}: revision {newest.version} is still rolling out; {advice}")

    def apply_rollout(new: Deployment, devices: Sequence[RolloutDevice], target: int) -> Deployment:
        return undo.recompute_rollout_waves(replace(new, rollout=newest.rollout), devices, target)

    workloads = stored_holds.release_site(base.workloads, site)
    request = DeployRequest(
        name=newest.name,
        workloads=tuple(map(control_labels.without_move_requests, workloads)),
        together=base.together,
        origins=base.origins,
        apply_rollout=apply_rollout,
        sets_holds=True,
        is_forced=True,
        leaves_data=leaves_data,
    )
    fleet.snapshot.require_unchanged(newest, problem)
    return pipeline.prepare_deploy(fleet, request)
