"""The rules of docs/guides/upgrade.md, checked at each decision and each switch of releases."""

from edge.documents.upgrades import UpgradePermit
from edge.tools.sim.simulation import Simulation
from edge.upgrades import releases, waves
from hub.upgrades import attempts, planner
from hub.upgrades.models import UpgradeDevice, UpgradeFleet, UpgradePlan
from node.upgrade import health_gate


class ViolationError(Exception):
    """An invariant does not hold. The first argument is its name."""


class UpgradeMonitor:
    """Judges the hub by the reports that it has, and the devices by their updaters' records."""

    def __init__(self, simulation: Simulation) -> None:
        self.hub = simulation.hub
        self.nodes = simulation.nodes
        self.plan = UpgradePlan()
        self.fleet = UpgradeFleet(upgrade=None)
        self.opened: dict[int, int] = {}
        """The last open wave of each upgrade."""
        self.overdue: set[str] = set()

    def check_decision(self, fleet: UpgradeFleet, plan: UpgradePlan) -> None:
        if fleet.upgrade is None:
            return
        self.fleet = fleet
        self._check_phase(plan)
        self.plan = plan
        self.overdue |= {each.name for each in plan.progress.devices if each.is_stuck}
        for device in fleet.devices:
            permit = plan.permits.get(device.name)
            if permit is None or permit == device.permit:
                continue
            if not permit.is_revert and permit.target == fleet.upgrade.target:
                self._check_wave(device)
            if permit.attempt:
                self._check_grant(device, permit)

    def check_activation(self, name: str) -> None:
        upgrade = self.nodes[name].disk.document("upgrade")
        record = self.nodes[name].exchange.read_record()
        down = [
            each for each in self.nodes if self._is_switching(each) and each not in self.overdue
        ]
        sites = {self.nodes[each].spec.site for each in down}
        self._require("max-unavailable", len(down) <= upgrade.rollout.max_unavailable.count, down)
        self._require("one-per-site", len(sites) == len(down), down)
        self._require("attempts", record.attempts <= health_gate.ATTEMPTS_MAX, name)
        release = releases.find_release(upgrade, record.system, record.architecture)
        if not record.is_revert and set(release.options) == {"defect"}:
            self._require("canary", self._wave(name) <= upgrade.wave, name)

    def check_outcome(self) -> None:
        """Check that the reported end is true of every reachable device that was not skipped."""
        upgrade = self.fleet.upgrade
        is_complete = self.plan.progress.phase == "complete"
        for name in self.fleet.online - set(upgrade.skipped):
            installed = self.nodes[name].updater.installer.inspect()
            release = releases.find_release(upgrade, installed.system, installed.architecture)
            is_right = release is None or (installed.running == release) == is_complete
            self._require("outcome", is_right and not self._is_switching(name), name)

    def _require(self, rule: str, is_met: object, *details: object) -> None:
        if not is_met:
            raise ViolationError(rule, f"at {self.hub.kernel.now:.0f} s", *details)

    def _wave(self, name: str) -> int:
        return waves.wave_of(self.fleet.upgrade, name)

    def _is_switching(self, name: str) -> bool:
        return self.nodes[name].exchange.read_record().phase in {"trial", "control"}

    def _routes(self, site: str) -> set[str]:
        online = (self.nodes[name] for name in self.fleet.online)
        return {each.name for each in online if each.has_uplink and each.spec.site == site}

    def _needs_upgrade(self, device: UpgradeDevice) -> bool:
        """Return whether the hub still expects a device to commit."""
        status = device.status
        upgrade = self.fleet.upgrade
        is_done = (status.target, status.state) == (upgrade.target, "committed")
        has_release = releases.find_release(upgrade, status.system, status.architecture)
        return bool(has_release) and not is_done and device.name not in upgrade.skipped

    def _has_majority_without(self, device: UpgradeDevice) -> bool:
        voters = set(self.fleet.voters[device.site])
        others = (voters - {device.name}) & self.fleet.online
        return len(voters) < 3 or device.name not in voters or 2 * len(others) > len(voters)

    def _check_wave(self, device: UpgradeDevice) -> None:
        upgrade = self.fleet.upgrade
        wave = self._wave(device.name)
        if wave <= max(upgrade.wave, self.opened.get(upgrade.target, 0)):
            return
        self.opened[upgrade.target] = wave
        stuck_sites = {each.site for each in self.plan.progress.devices if each.is_stuck}
        for other in self.fleet.devices:
            is_absent = (
                not other.is_online and self.hub.now > other.offline_since + planner.OFFLINE_GRACE
            )
            is_held = self._routes(other.site) == {other.name} or other.site in stuck_sites
            is_held |= not self._has_majority_without(other)
            is_excused = self._wave(other.name) and (is_absent or is_held)
            is_behind = self._wave(other.name) < wave and self._needs_upgrade(other)
            self._require("waves", is_excused or not is_behind, device.name, other.name)

    def _check_grant(self, device: UpgradeDevice, permit: UpgradePermit) -> None:
        name = device.name
        upgrade = self.fleet.upgrade
        routes = self._routes(device.site)
        self.overdue.discard(name)
        self._require("pause", upgrade.action != "pause", name)
        self._require("majority", self._has_majority_without(device), name)
        site_plan = self.hub.state.ledger.plans.get(device.site)
        if site_plan and self.nodes[name].updater.installer.reboots and len(routes) > 1:
            self._require(
                "gateway", all(e.by != device.report.device for e in site_plan.doors), name
            )
        must_go_last = routes == {name} and self._wave(name) and not permit.is_revert
        for other in self.fleet.devices:
            if other is device or other.name in upgrade.skipped:
                continue
            self._require("halt", not self._has_failed(other, permit), name, other.name)
            if other.site == device.site and other.name not in self.overdue:
                given = self.plan.permits.get(other.name)
                self._require("one-per-site", not (given and given.attempt), name, other.name)
                is_waiting = other.is_online and self._needs_upgrade(other)
                self._require("route-last", not (must_go_last and is_waiting), name, other.name)

    def _has_failed(self, device: UpgradeDevice, permit: UpgradePermit) -> bool:
        """Return whether a device has failed, or is overdue, in the step that a permit is for."""
        key = (permit.target, permit.is_revert)
        status = device.status
        given = self.plan.permits.get(device.name)
        if given and given.attempt and (given.target, given.is_revert) == key:
            limit = self.fleet.upgrade.rollout.progress_deadline + attempts.BOOT_MARGIN
            if self.hub.now > given.granted_at + limit:
                return True
        return (status.target, status.is_revert, status.state) == (*key, "failed")

    def _check_phase(self, plan: UpgradePlan) -> None:
        """Check that an automatic rollback starts if, and only if, it is justified."""
        upgrade = self.fleet.upgrade
        if upgrade.action != "run":
            return
        before = self.plan.progress
        last_wave = len(upgrade.rollout.waves) - 1
        is_justified = any(waves.justifies_revert(e.report, upgrade) for e in self.fleet.devices)
        last = (each.status for each in self.fleet.devices if self._wave(each.name) == last_wave)
        is_late = any((e.target, e.state) == (upgrade.target, "committed") for e in last)
        is_undoing = plan.progress.phase in {"reverting", "reverted"}
        was_running = (before.target, before.phase) == (upgrade.target, "running")
        self._require("revert", is_justified or not is_undoing)
        self._require("revert", not (is_undoing and was_running and is_late))
        is_going_on = plan.progress.phase in {"running", "complete"}
        self._require("revert", not (is_justified and is_going_on))
