"""Decides when a replica waits for a dependency on another device of its site (``site_needs``).

- An update waits until the dependency is ready in the new revision, and no older replica of it is.
  A run-once job starts by the same rule.
- A first start waits until the dependency has once been ready at the site, in the replica's
  revision or a later one. Requiring it to be ready now would keep a site down after a power cut,
  if one device stays dead.
- After a boot, a service also waits a limited time for the services that it needs. A job waits for
  them without a limit, because its run would fail.
- After `edgectl start --site`, a service waits for the same time, and also for the jobs of its
  revision. Its update has not waited for them, because it was stopped.
- Under an offline bundle, a healthy service rolls back after its dependants have left the failed
  revision. Otherwise the hub sets that order.

`node.failover.readiness` collects the input. It affects only when a replica starts, not what runs.
"""

from collections.abc import Callable, Iterable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload
from edge.placement import slot_kinds
from edge.runs import dependencies
from node.containers.replica import Replica


class NeedState(Struct, frozen=True, kw_only=True):
    """The revisions in which one entry of ``site_needs`` is met; 0 stands for none."""

    is_ready: bool = False
    """Whether a replica meets it now, in any revision."""
    current: int = 0
    """The oldest revision in which a replica meets it now."""
    reached: int = 0
    """The newest revision in which it has ever been met."""
    is_booting: bool = False
    """Whether this device has just booted, and still gives the dependency time to start."""
    is_resuming: bool = False
    """The same if the dependency was stopped at this site."""
    resuming_dependants: frozenset[str] = frozenset()
    """The workloads that give a job that time, because they were stopped themselves."""
    is_skipped: bool = False
    """Whether the dependency is optional, and no device that is up has a replica of it."""
    used_in: int = 0
    """The newest revision of a dependant, if a rollback is to wait for it."""


class SiteReadiness(Struct, frozen=True):
    """The state of a site's dependencies, by `need_key`."""

    needs: Mapping[str, NeedState]

    def awaited_by_update(self, deployment: Deployment, workload: Workload) -> str:
        """Return the first workload that an update to this revision waits for, or ""."""

        def is_met(needed: Workload, state: NeedState) -> bool:
            return (state.reached if needed.run else state.current) >= deployment.version

        return self._first_unmet(deployment, workload, is_met)

    def awaited_by_first_start(self, deployment: Deployment, workload: Workload) -> str:
        """Return the first dependency that has never been ready for this revision, or ""."""
        return self._first_unmet(deployment, workload, lambda _, e: e.reached >= deployment.version)

    def has_overdue_dependency(self, deployment: Deployment, workload: Workload) -> bool:
        """Return whether a dependency in ``site_needs`` has not yet been ready in this revision.

        The revision is that of ``deployment``. A dependency does not count during the limited wait
        that follows a boot or `edgectl start --site`.
        """

        def is_on_time(_needed: Workload, state: NeedState) -> bool:
            return state.reached >= deployment.version or state.is_booting or state.is_resuming

        return bool(self._first_unmet(deployment, workload, is_on_time))

    def awaited_by_start(self, deployment: Deployment, workload: Workload, *, has_run: bool) -> str:
        """Return the first workload that a container's start waits for, or ""."""
        if dependencies.is_run_once_job(workload.name, deployment.workloads_by_name):
            return self.awaited_by_update(deployment, workload)

        def is_met(needed: Workload, state: NeedState) -> bool:
            if needed.run:
                is_resuming = state.is_resuming or workload.name in state.resuming_dependants
                return not is_resuming or state.reached >= deployment.version
            must_be_up = workload.run or state.is_booting or state.is_resuming
            return state.is_ready or not must_be_up

        never_ready = "" if has_run else self.awaited_by_first_start(deployment, workload)
        return never_ready or self._first_unmet(deployment, workload, is_met)

    def is_in_use(self, deployment: Deployment, name: str) -> bool:
        """Return whether a workload's rollback from this revision waits for its dependants."""
        prefix = f"{deployment.name}/{name}:"
        states = (state for key, state in self.needs.items() if key.startswith(prefix))
        return any(each.used_in == deployment.version for each in states)

    def with_finished_jobs(self, replicas: Iterable[Replica]) -> tuple[Replica, ...]:
        """Mark the run-once jobs that have succeeded at the site, so that no move repeats them."""
        return tuple(replace(e, ended=e.version) if self._is_finished(e) else e for e in replicas)

    def _is_finished(self, replica: Replica) -> bool:
        workload = replica.workload
        state = self.needs.get(need_key(replica.deployment, workload.name))
        if state is None or workload.run is None or replica.fills_volume:
            return False
        is_only_run = workload.run.is_once and workload.every == "site" and workload.replicas <= 1
        return is_only_run and state.reached >= replica.version

    def _first_unmet(
        self,
        deployment: Deployment,
        workload: Workload,
        is_met: Callable[[Workload, NeedState], bool],
    ) -> str:
        for entry in workload.site_needs:
            needed = deployment.workloads_by_name.get(dependencies.parse_dependency(entry).workload)
            state = self.needs.get(need_key(deployment.name, entry), NeedState())
            if needed is None or not slot_kinds.is_active(needed) or state.is_skipped:
                continue
            if not is_met(needed, state):
                return needed.name
        return ""


def need_key(deployment: str, entry: str) -> str:
    """Return the name of an entry of ``site_needs`` within a site: ``shop/db:done``."""
    need = dependencies.parse_dependency(entry)
    return f"{deployment}/{need.workload}:{need.outcome}"
