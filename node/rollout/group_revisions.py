"""Chooses the revisions with which a half-updated `together` group continues on another device.

The owner updates the members one by one, so their records can differ. The next owner may have no
hub to finish the update, and a member never starts before its dependencies have its revision.

- A member that is ahead of a dependency has not started, so it goes back to that one's revision.
- If its data or a rename prevents that, its dependencies go forward instead.
- Once a run-once job may have migrated data, the whole group goes forward. The revision must not
  have failed. It must also need no new image or secret, because the device may be unable to get
  one.
"""

from collections.abc import Iterable, Mapping

from edge.documents import Deployment
from edge.model import Workload
from edge.names import workload_of
from edge.placement.replica_revisions import RevisionsByKey
from edge.runs import dependencies

MemberWorkloads = Mapping[tuple[str, int], Workload]
"""(Replica ID, revision) → the member's workload, if that revision is stored and has the member."""


def startable_revisions(
    recorded: Mapping[str, int],
    oldest: Mapping[str, int],
    update: Deployment,
    revisions: RevisionsByKey,
    resolved: MemberWorkloads,
) -> dict[str, int]:
    """Return a revision for each member of a half-updated group, at which the member can start.

    A member starts only if its dependencies have its revision. So a member that is ahead of a
    dependency goes back to that dependency's revision. If its data or a rename prevents that, its
    dependencies go forward instead.

    ``recorded`` has the revision that the last owner announced for each member, and ``update`` is
    the highest of those. ``oldest`` has the oldest revision that may open each member's data.
    ``revisions`` has the stored deployments, and ``resolved`` each member's workload in every
    revision that has the member.
    """
    result = dict(recorded)
    ahead = [slot for slot in sorted(recorded) if recorded[slot] == update.version]
    needs = {slot: _needed_members(slot, recorded, update) for slot in ahead}

    def lowest(slot: str) -> int:
        return min((result[each] for each in needs[slot]), default=update.version)

    for slot in ahead:
        old = revisions.get((update.name, lowest(slot)))
        if old and (oldest[slot] > old.version or _may_be_renamed(slot, old, update)):
            result |= dict.fromkeys(needs[slot], update.version)
    for slot in ahead:
        if (slot, lowest(slot)) in resolved:
            result[slot] = lowest(slot)
    return result


def should_finish_update(
    members: Mapping[str, int], update: Deployment, resolved: MemberWorkloads
) -> bool:
    """Return whether all members of a half-updated group must go to the revision ``update``.

    They must if all of these hold:

    * A run-once job and its dependencies are at ``update``. The job may have migrated the data, so
      the old revision may be unable to use it.
    * ``update`` needs only images and secrets that the members already use.
    * The rollout is not blue-green.

    ``members`` has each member's present revision, and ``resolved`` its workload by revision.
    """
    workloads = update.workloads_by_name
    if update.rollout and update.rollout.strategy == "blue-green":
        return False
    jobs = (e for e in members if dependencies.is_run_once_job(workload_of(e), workloads))
    prerequisites = ([job, *_needed_members(job, members, update)] for job in jobs)
    if not any(all(members[e] == update.version for e in slots) for slots in prerequisites):
        return False
    present = _images_and_secrets(resolved[each] for each in members.items() if each in resolved)
    return _images_and_secrets(update.workloads) <= present


def _needed_members(slot: str, members: Iterable[str], update: Deployment) -> list[str]:
    names = dependencies.all_dependencies(update.workloads_by_name, workload_of(slot))
    return [each for each in members if workload_of(each) in names]


def _may_be_renamed(slot: str, old: Deployment, update: Deployment) -> bool:
    removed = old.workloads_by_name.keys() - update.workloads_by_name.keys()
    return bool(removed) and workload_of(slot) not in old.workloads_by_name


def _images_and_secrets(workloads: Iterable[Workload]) -> set[object]:
    items = set[object]()
    for each in workloads:
        items.update((each.image, *each.secrets), (e.image for e in each.image_mounts.values()))
    return items
