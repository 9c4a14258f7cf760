"""Finds out which revision of a deployment its devices run, or are going to run."""

from msgspec import Struct

from edge.api.deployments import RolloutRow
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.rollout import old_revisions, outcome
from edge.documents import Deployment


class CurrentRevision(Struct, frozen=True, kw_only=True):
    """A deployment's newest revision, and the result of its rollout."""

    newest: Deployment
    effective: Deployment
    """The newest revision, or its rollback target if it was rolled back."""
    rollout: RolloutRow | None = None
    """None if the revision has no staged rollout."""

    @property
    def is_rolled_back(self) -> bool:
        """Return whether the newest revision failed or was aborted."""
        return self.effective is not self.newest

    @property
    def is_done(self) -> bool:
        """Return whether the newest revision has passed all its waves, or has none."""
        return self.rollout is None or self.rollout.phase == "done"


def fetch_current(fleet: Fleet, newest: Deployment) -> CurrentRevision:
    """Ask the hub how the rollout of a verified revision went."""
    if newest.rollout is None or not newest.fallback:
        return CurrentRevision(newest=newest, effective=newest)
    rollout, effective = fleet.hub.get_rollout_with_encrypted_logs(newest.name), newest
    if rollout and rollout.phase in {"going-back", *outcome.ROLLED_BACK_PHASES}:
        rows = fleet.hub.revisions(newest.name)
        effective = old_revisions.fetch_revision(fleet, newest, newest.fallback, rows)
    return CurrentRevision(newest=newest, effective=effective, rollout=rollout)
