"""Fetches the fleet's state for an upgrade, and previews, uploads and signs a new one."""

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing

from edge.api.nodes import NodeRow
from edge.api.upgrades import UpgradeProgress
from edge.documents.upgrades import Release, Upgrade
from edge.errors import ConfigError, TemporaryError
from edge.rollout.shapes import Rollout
from edge.tools.ctl.build.upload import wait_for_second_copy
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.upgrade import orders, plan, release_store
from edge.tools.ctl.upgrade.downgrades import check_downgrade, check_encrypted_devices
from edge.tools.ctl.upgrade.plan import RebootInput, ReleasePlan, UpgradePlan
from edge.tools.ctl.upgrade.release_store import LocalRelease
from edge.tools.image.releases import dropped_features
from edge.trust import authority
from edge.upgrades import debian_releases, waves
from edge.upgrades.releases import PACKAGE_SYSTEM, release_id

STREAM = "upgrade"
OUTSIDE_STATES = frozenset({"revoked", "pending"})
type WaveResolver = Callable[[Sequence[Sequence[NodeRow]]], Rollout]
"""Returns the rollout, given the devices that each release changes."""


class UpgradeSession:
    """The verified newest upgrade, with the hub's view of its progress and of the devices."""

    def __init__(self, fleet: Fleet) -> None:
        """Fetch the state; raise unless the hub has upgrades and this operator may sign one."""
        self.fleet = fleet
        ledger = fleet.snapshot.documents(STREAM)
        if not authority.is_fleet_wide_scope(fleet.local_operator.scope):
            problem = "cannot sign an upgrade: only a fleet-wide operator may upgrade devices"
            raise CommandExit(ExitCode.NOT_ALLOWED, problem)
        self.progress = fleet.hub.get_upgrade_progress()[0] or UpgradeProgress()
        self.before = ledger.upgrade
        self.trusted = self.before if authority.is_upgrade_authorised(ledger) else None
        """None if its signer was removed: no release of it may then be signed again unseen."""
        self.nodes = [each for each in fleet.snapshot.nodes() if each.state not in OUTSIDE_STATES]

    def require_upgrade(self) -> Upgrade:
        """Return the newest upgrade; raise if there is none."""
        if self.before is None:
            raise not_found("cannot find a valid upgrade; start one with `edgectl upgrade`")
        return self.before

    def draft(self, offered: Sequence[Release], resolve: WaveResolver) -> Upgrade:
        """Return the next upgrade, or the current one if it has the releases.

        If the devices run the releases without any upgrade, the result has the number 0.
        """
        usable = [e for e in offered if any(not plan.left_out_reason(n, [e]) for n in self.nodes)]
        for each in (each for each in offered if each not in usable):
            self.fleet.ui.print_message(
                f"note: no device takes {each.system} ({each.architecture})"
            )
        if not usable:
            for line in plan.format_left_out(self._left_out(offered)):
                self.fleet.ui.print_message(line)
            raise ConfigError("cannot upgrade: no device can take a release; nothing was signed")
        plan.check_hub_version(self.fleet.snapshot.hub_info(), usable)
        plan.check_staged_releases(self.fleet.snapshot.deployments().values(), usable)
        for each in usable:
            check_encrypted_devices(each, self.nodes)
            check_downgrade(self.fleet, each.schema, f"cannot install {each.version}")
        groups = [plan.devices_to_change(each, self.nodes) for each in usable]
        is_new = orders.needs_signature(usable, self.before, self.progress, sum(map(len, groups)))
        is_new |= bool(self.progress.target) and not self.trusted  # devices refuse that upgrade
        if self.before and not is_new and usable[0] in self.before.releases:
            return self.before
        left_out = self._left_out(usable)
        version = self.fleet.store.next_document_version(STREAM) if is_new else 0
        return Upgrade(
            fleet=self.fleet.context.fleet,
            version=version,
            target=version,
            issued_at=self.fleet.now(),
            rollout=resolve(groups),
            releases=tuple(sorted(usable, key=plan.kind_of)),
            fallback=orders.next_fallback(usable, self.trusted, self.progress),
            skipped=tuple(e.name for e in self.nodes if e.name in left_out and _has(usable, e)),
        )

    def preview(self, upgrade: Upgrade, local: Sequence[LocalRelease]) -> UpgradePlan:
        """Return what an upgrade from `draft` would do."""
        fleet = self.fleet
        is_changed = bool(upgrade.target) and upgrade is not self.before
        plans = tuple(self._plan_release(each, local) for each in upgrade.releases)
        changing = {name for each in plans for name in each.devices}
        rebooting = {name for each in plans if each.reboots for name in each.devices}
        ledger = fleet.snapshot.documents("deployment/", "voters/")
        state = RebootInput(
            nodes=self.nodes,
            replicas=fleet.snapshot.replicas(),
            deployments=ledger.deployments,
            voters=ledger.voters,
        )
        unextended = plan.find_unextended_restarts(state)
        return UpgradePlan(
            target=upgrade.target,
            is_changed=is_changed,
            releases=plans,
            first_wave=tuple(e for e in sorted(changing) if not waves.wave_of(upgrade, e)),
            impacts=tuple(plan.find_impacts(state, rebooting, upgrade.rollout.progress_deadline)),
            short_leases=tuple(plan.find_short_leases(state, unextended & (changing - rebooting))),
            limited_rollback=dict(plan.find_limited_rollbacks(upgrade.releases, self.nodes)),
            left_out=self._left_out([*upgrade.releases, *(each.release for each in local)]),
            offline=tuple(e.name for e in self.nodes if e.name in changing and not e.reporting),
        )

    def confirm_replacement(self, *, is_yes: bool) -> None:
        """Warn that a new upgrade replaces an unfinished one, which needs a confirmation."""
        if self.progress.phase in orders.UNFINISHED_PHASES:
            state = f"upgrade {self.progress.target} is not finished ({self.progress.phase})"
            self.fleet.ui.print_message(f"warning: {state}, and the new one replaces it")
            if not (is_yes or self.fleet.ui.is_interactive()):
                raise CommandExit(ExitCode.FAILURE, f"{state}; confirm with --yes")

    def upload(self, upgrade: Upgrade, local: Sequence[LocalRelease]) -> None:
        """Upload what the hub lacks of an upgrade's releases, and of their delta bases."""
        with closing(self.fleet.hub.new_blob_client()) as hub:
            for release in upgrade.releases:
                running = self._running_releases(release)
                found = _find(release, local)
                release_store.upload_bases(hub, running, self.fleet.ui.print_message)
                try:
                    if found:
                        release_store.upload(
                            hub, found, _first_cached(running), self.fleet.ui.print_message
                        )
                        release_store.add_to_cache(found)
                except TemporaryError as error:
                    advice = "nothing was signed; run the command again to resume"
                    problem = f"cannot upload {release.system}: {error}"
                    raise type(error)(f"{problem}; {advice}") from error
            wait_for_second_copy(
                hub, [release_id(each) for each in upgrade.releases], self.fleet.ui.print_message
            )

    def _left_out(self, offered: Sequence[Release]) -> dict[str, str]:
        return {e.name: why for e in self.nodes if (why := plan.left_out_reason(e, offered))}

    def _running_releases(self, release: Release) -> list[str]:
        """Return the IDs of the releases that this one replaces, the most common first."""
        devices = plan.devices_to_change(release, self.nodes)
        counts = Counter(each.upgrade.release for each in devices if each.upgrade)
        return [key for key, _ in counts.most_common()]

    def _plan_release(self, release: Release, local: Sequence[LocalRelease]) -> ReleasePlan:
        devices = plan.devices_to_change(release, self.nodes)
        found = _find(release, local)
        size = sum(each.size for each in release.blobs) if devices else 0
        running = self._running_releases(release)
        base = _first_cached(running[:1])
        if devices and found:
            size = release_store.estimate_download(found, base)
        known = [*(self.before.releases if self.before else ())]
        known += [e.release for e in map(release_store.find_in_cache, running) if e]
        replaced = (each for each in known if release_id(each) in running)
        return ReleasePlan(
            system=release.system,
            architecture=release.architecture,
            version=release.version,
            release=release_id(release),
            devices=tuple(each.name for each in devices),
            from_versions=tuple(sorted({each.version or "unknown" for each in devices})),
            download_bytes=size,
            packages=release_store.changed_packages(base, found) if base and found else (),
            reboots=release.system != PACKAGE_SYSTEM,
            loses=tuple(sorted({e for old in replaced for e in dropped_features(old, release)})),
            debian=debian_releases.number_of_release(release),
            from_debian=plan.lower_debian_releases(release, devices),
        )


def _has(offered: Sequence[Release], node: NodeRow) -> bool:
    """Return whether a release is for this device, so that the hub would wait for it."""
    return plan.device_kind(node) in {plan.kind_of(each) for each in offered}


def _find(release: Release, local: Sequence[LocalRelease]) -> LocalRelease | None:
    found = next((each for each in local if each.release == release), None)
    return found or release_store.find_in_cache(release_id(release))


def _first_cached(release_ids: Sequence[str]) -> LocalRelease | None:
    return next(filter(None, map(release_store.find_in_cache, release_ids)), None)
