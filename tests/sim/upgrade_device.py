"""A simulated device for `tests.sim.upgrades`, around the real decisions and health gate."""

from dataclasses import dataclass

from msgspec.structs import replace

from edge.documents import Report
from edge.documents.upgrades import Release, Upgrade, UpgradePermit, UpgradeStatus
from edge.rollout.health_timer import HealthTimer
from edge.upgrades import releases, waves
from node.upgrade import decisions, health_gate, updater
from node.upgrade.decisions import Step, UpgradeInput
from node.upgrade.health_gate import Regression
from node.upgrade.messages import Health, Record

BOOT_TIME = 60.0
HEALTHY = Health(pid=1, hub="direct", can_download=True, replicas={"web": True})
DEFECTS = ("crash", "no-network", "no-containers", "brick")


@dataclass(frozen=True)
class Desired:
    """The hub's retained message for one device."""

    upgrade: Upgrade | None = None
    seq: int = 0
    permit: UpgradePermit | None = None
    proof: Report | None = None


@dataclass(kw_only=True)
class Device:
    """A daemon and its updater. A release's options name its defect, and the devices it hits."""

    name: str
    site: str
    is_direct: bool
    record: Record
    desired: Desired = Desired()
    proofs: tuple[Report, ...] = ()
    previous: Release | None = None
    staged: Release | None = None
    timer: HealthTimer = HealthTimer()  # noqa: RUF009 - frozen
    ends_at: float = 0.0
    boots_at: float = 0.0
    cut_until: float = 0.0
    busy_until: float = 0.0

    @property
    def reboots(self) -> bool:
        return self.record.system != releases.PACKAGE_SYSTEM

    @property
    def defect(self) -> str:
        options = self.record.running.options if self.record.running else {}
        return options.get("defect", "") if options.get("on", self.name) == self.name else ""

    @property
    def is_switching(self) -> bool:
        return self.record.phase in {"trial", "control"}

    def has_link(self, now: float) -> bool:
        is_mute = self.defect in {"crash", "no-network", "brick"}
        return now >= max(self.boots_at, self.cut_until) and not is_mute

    def receive(self, desired: Desired) -> None:
        self.desired = desired
        if desired.proof:
            self.proofs = waves.select_proofs((*self.proofs, desired.proof), desired.upgrade)

    def advance(self, now: float, *, is_connected: bool) -> tuple[Step, UpgradeStatus] | None:
        """Run the updater and the daemon once; return the step and the status, unless booting."""
        if now < self.boots_at or self.defect == "brick":
            return None
        if self.is_switching:
            self._check_health(now, is_connected=is_connected)
        inputs = UpgradeInput(
            node=self.name,
            version="0.3.0",
            record=self.record,
            upgrade=self.desired.upgrade,
            permit=self.desired.permit,
            reports=self.proofs,
            is_connected=is_connected,
            blocker="a workload is busy" if now < self.busy_until else "",
        )
        step = decisions.next_step(inputs)
        if step.action == "stage" and is_connected:
            self._stage(is_revert=step.is_revert)
        if step.action == "activate":
            self._activate(now)
        return step, decisions.build_status(inputs, step)

    def _stage(self, *, is_revert: bool) -> None:
        record, upgrade = self.record, self.desired.upgrade
        assert upgrade is not None
        if (record.target, record.is_revert) != (upgrade.target, is_revert):
            record = replace(record, attempts=0, failures=0, reason="")
        release = releases.find_release(upgrade, record.system, record.architecture)
        self.staged = self.previous if is_revert else release
        self.record = replace(record, target=upgrade.target, is_revert=is_revert, phase="staged")

    def _activate(self, now: float) -> None:
        record = self.record
        self.previous, self.timer = record.running, HealthTimer()
        self.record = replace(record, phase="trial", attempts=record.attempts + 1)
        self._start(self.staged, now, record.deadline)

    def _start(self, release: Release | None, now: float, deadline: float) -> None:
        self.record, self.proofs = replace(self.record, running=release), ()
        self.boots_at = now + BOOT_TIME * self.reboots
        self.ends_at = self.boots_at + deadline

    def _check_health(self, now: float, *, is_connected: bool) -> None:
        record, replicas = self.record, {"web": self.defect != "no-containers"}
        route = "direct" if is_connected else ""
        health = replace(HEALTHY, written_at=now, hub=route, replicas=replicas)
        seen = None if self.defect == "crash" else health
        regression = health_gate.find_regression(HEALTHY, seen, now)
        if record.phase == "control":
            if not regression or now >= self.ends_at:
                is_healthy = not regression
                self.record = health_gate.after_control(record, is_old_release_healthy=is_healthy)
            return
        self.timer = self.timer.observe(now, is_healthy=regression is None)
        if self.timer.has_passed(record.healthy_for, now):
            self.record = replace(record, phase="committed", reason="")
        elif now >= self.ends_at:
            self.roll_back(regression or Regression("it did not stay healthy", is_local=False), now)

    def roll_back(self, regression: Regression, now: float) -> None:
        self.record = health_gate.after_rollback(self.record, regression)
        restored, self.previous = self.previous, self.record.running
        self._start(restored, now, updater.CONTROL_TIMEOUT)
