"""Finds out which revision of a deployment its devices run, or are going to run."""

from collections.abc import Sequence
from contextlib import suppress

from msgspec import Struct

from edge.api.deployments import RolloutRow
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.errors import RequestError, TrustError
from edge.status import rollout_status
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.rollout import old_revisions, outcome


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

    @property
    def has_passed(self) -> bool:
        """Return whether the newest revision has passed its rollout, or had none.

        It has also passed if the last wave waits only for sites' own update windows and for
        ``busy`` probes.
        """
        return self.rollout is None or self.is_done or self.rollout.awaits_only_sites


def fetch_current(
    fleet: Fleet, newest: Deployment, rollout: RolloutRow | None = None
) -> CurrentRevision:
    """Return the newest revision together with the revision that is in effect.

    During or after a rollback, the revision in effect is the rollback target. The hub is asked for
    the rollout's state unless ``rollout`` is given.
    """
    if not outcome.has_staged_rollout(newest):
        return CurrentRevision(newest=newest, effective=newest)
    rollout = rollout or fleet.hub.get_rollout_with_encrypted_logs(newest.name)
    effective = newest
    if rollout and rollout.phase in rollout_status.ROLLBACK_PHASES:
        rows = fleet.hub.revisions(newest.name)
        effective = old_revisions.fetch_revision(fleet, newest, newest.fallback, rows)
    return CurrentRevision(newest=newest, effective=effective, rollout=rollout)


def fetch_running(
    fleet: Fleet,
    newest: Deployment,
    replicas: Sequence[ReplicaRow],
    rollout: RolloutRow | None = None,
) -> tuple[Deployment, ...]:
    """Return the effective revision, and then the old ones that it has yet to replace."""
    current = fetch_current(fleet, newest, rollout)
    if current.is_rolled_back:
        return (current.effective,)
    assigned = [row for row in replicas if row.wanted]
    fallback = old_revisions.fetch_running_fallback(fleet, newest, assigned)
    return (newest, *fallback, *old_revisions.fetch_lagging(fleet, newest, assigned))


def fetch_all_running(
    fleet: Fleet, replicas: Sequence[ReplicaRow], rollouts: Sequence[RolloutRow] = ()
) -> tuple[dict[str, Deployment], dict[str, Deployment]]:
    """Return two mappings by deployment name: the revisions in effect, and the previous ones.

    The second has only deployments with an unfinished rollout. This is for status output, so the
    newest revision is used instead of one that cannot be loaded. ``rollouts`` are the rollout
    states that the caller has fetched already. The replica counts are those of `edgectl scale`.
    """
    effective = dict(fleet.ledger.deployments)
    previous = {}
    fetched = {each.name: each for each in rollouts}
    for name, newest in tuple(effective.items()):
        with suppress(RequestError, TrustError):
            running = fetch_running(fleet, newest, replicas, fetched.get(name))
            effective[name], *older = map(fleet.ledger.scaled, running)
            if older:
                previous[name] = older[0]
    return effective, previous
