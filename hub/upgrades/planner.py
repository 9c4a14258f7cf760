"""Decides which devices may prepare an upgrade, and which may switch to it now.

docs/guides/upgrade.md states the rules. Apart from lost tunnels, the result depends only on
signed documents and on which devices are online, so a restarted hub or a new leader continues where
the last one stopped.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence

from msgspec import Struct

from edge.api.upgrades import UpgradeDeviceRow, UpgradeProgress, UpgradeWaveRow
from edge.documents.upgrades import Upgrade, UpgradePermit
from edge.rollout.admission import Admission
from edge.rollout.waves import allowed, finder
from edge.upgrades import releases, waves
from edge.upgrades.states import ACTIVE_STATES, UpgradeState
from edge.util.text_utils import join_truncated
from edge.util.units import MINUTE
from hub.upgrades import attempts
from hub.upgrades.models import UpgradeDevice, UpgradeFleet, UpgradePlan

OFFLINE_GRACE = 5 * MINUTE
"""How long a wave waits for an offline device, so that a short outage does not open all waves."""
FINAL_STATES = frozenset(
    {UpgradeState.UNAFFECTED, UpgradeState.COMMITTED, UpgradeState.FAILED, UpgradeState.REVERTED}
)
SMALLEST_QUORUM = 3
"""With fewer voters, none can leave without taking the majority, so they go regardless."""


class _Entry(Struct, kw_only=True, gc=False):
    """One device's place in the upgrade. The planner fills in the last fields step by step."""

    device: UpgradeDevice
    wave: int
    release: str
    """The ID of the release for this device, or ""."""
    state: str
    is_revert: bool
    has_tried: bool
    is_skipped: bool
    attempt: UpgradePermit | None
    is_stuck: bool
    is_finished: bool = False
    permit: UpgradePermit | None = None
    hold: str = ""
    """Why the hub holds the device back."""
    is_blocked: bool = False
    """Whether that needs an operator."""


def plan_upgrade(fleet: UpgradeFleet, now: float) -> UpgradePlan:
    """Return the permits of all devices, and the progress of the newest upgrade."""
    if fleet.upgrade is None:
        return UpgradePlan(progress=UpgradeProgress(without_updater=fleet.without_updater))
    return _Planner(fleet, fleet.upgrade, now).plan()


def _entries(fleet: UpgradeFleet, upgrade: Upgrade, now: float) -> list[_Entry]:
    wave_of = finder(waves.WAVE_SEED, upgrade.rollout)
    skipped = frozenset(upgrade.skipped)
    ids = {(e.system, e.architecture): releases.release_id(e) for e in upgrade.releases}
    entries = []
    for device in fleet.devices:
        status = device.status
        attempt = attempts.open_attempt(device, now)
        release = ids.get((status.system, status.architecture), "")
        is_current = status.target == upgrade.target
        unreported = UpgradeState.PENDING if release else UpgradeState.UNAFFECTED
        entry = _Entry(
            device=device,
            wave=wave_of(device.name),
            release=release,
            state=status.state if is_current or status.state in ACTIVE_STATES else unreported,
            is_revert=is_current and status.is_revert,
            has_tried=is_current and status.attempts > 0,
            is_skipped=device.name in skipped,
            attempt=attempt,
            is_stuck=attempt is not None and attempts.is_overdue(attempt, upgrade, now),
        )
        entries.append(entry)
    return entries


class _Planner:
    """One run of `plan_upgrade`."""

    def __init__(self, fleet: UpgradeFleet, upgrade: Upgrade, now: float) -> None:
        self.fleet = fleet
        self.upgrade = upgrade
        self.now = now
        self.entries = _entries(fleet, upgrade, now)
        self.last_wave = len(upgrade.rollout.waves) - 1
        self.culprit = self._find_culprit()
        self.is_revert = upgrade.action == "abort" or bool(self.culprit)
        self.key = (upgrade.target, self.is_revert)
        for entry in self.entries:
            entry.is_finished = self._is_finished(entry)
        self.unfinished = [each for each in self.entries if not each.is_finished]
        self.problem = self._find_problem()
        self.may_advance = not self.problem and upgrade.action != "pause" and now >= fleet.known_at

    def plan(self) -> UpgradePlan:
        self._apply_site_rules()
        self._block_unextended_restarts()
        has_broken_gateway = self._block_broken_gateways()
        self.may_advance &= not has_broken_gateway
        wave = self._open_wave()
        witnesses = self._permit_preparation(wave)
        down = [each for each in self.entries if _is_down(each)]
        if self.may_advance:
            down += self._grant_attempts(down)
        images = (e.device for e in down if e.device.status.system != releases.PACKAGE_SYSTEM)
        return UpgradePlan(
            progress=self._progress(
                self._reached_wave() if self.is_revert else wave,
                is_busy=bool(down) or has_broken_gateway,
            ),
            permits={each.device.name: each.permit for each in self.entries if each.permit},
            witnesses=witnesses,
            rebooting=frozenset(each.name for each in images),
            unfinished=frozenset(each.device.name for each in self.unfinished),
        )

    def _find_culprit(self) -> str:
        """Return the device whose failure undoes the upgrade, or ""."""
        entries = self.entries
        key = (self.upgrade.target, True)
        committed = (e for e in entries if e.has_tried and e.state == UpgradeState.COMMITTED)
        has_begun = any(e.is_revert or _key_of(e.device.permit) == key for e in entries)
        if not has_begun and any(each.wave == self.last_wave for each in committed):
            return ""
        failed = (each.device for each in entries if each.state == UpgradeState.FAILED)
        return next((e.name for e in failed if waves.justifies_revert(e.report, self.upgrade)), "")

    def _is_finished(self, entry: _Entry) -> bool:
        if entry.attempt:
            return False
        if self.is_revert and not entry.is_revert:
            return not (entry.has_tried and entry.state == UpgradeState.COMMITTED)
        return entry.state in FINAL_STATES

    def _find_problem(self) -> str:
        """Return why the rollout must halt, or ""."""
        counted = [each for each in self.entries if not each.is_skipped]
        failed = (e for e in counted if e.state == UpgradeState.FAILED)
        if names := [e.device.name for e in failed if e.is_revert == self.is_revert]:
            step = "rollback" if self.is_revert else "upgrade"
            return f"the {step} failed on {join_truncated(names)}"
        if names := [
            e.device.name for e in counted if e.is_stuck and _key_of(e.attempt) == self.key
        ]:
            return f"no result from {join_truncated(names)}"
        if not self.is_revert and (names := [e.device.name for e in counted if e.is_revert]):
            return f"already undone on {join_truncated(names)}; abort it, or sign a new upgrade"
        return ""

    def _apply_site_rules(self) -> None:
        """Delay the upgrade of each device that its site cannot spare yet, and record the reason.

        A voter waits while the other online voters are no majority. A device that is its site's
        only route to the hub, or that runs a leader, waits for the site's other devices.
        """
        stuck = {each.device.name for each in self.entries if each.is_stuck}
        queues: dict[str, list[_Entry]] = defaultdict(list)
        for entry in self.unfinished:
            if entry.device.is_online and not (entry.is_skipped or entry.is_stuck):
                queues[entry.device.site].append(entry)
        for entry in (each for each in self.unfinished if each.device.is_online):
            device = entry.device
            voters = self.fleet.voters.get(device.site, ())
            if len(voters) >= SMALLEST_QUORUM and device.name in voters:
                up = sum(
                    e in self.fleet.online and e not in stuck for e in {*voters} - {device.name}
                )
                if 2 * up <= len(voters):
                    entry.hold = "too few of its site's other voters are online for a majority"
            if device.is_only_route and not entry.hold:
                # A canary cannot wait for later waves, because they wait for it.
                is_canary = entry.wave == 0 and not self.is_revert
                others = (each for each in queues[device.site] if each is not entry)
                if any(each.wave == 0 or not is_canary for each in others):
                    entry.hold = "it is its site's only route to the hub, so it goes last"
            if device.has_leader and not (entry.hold or device.is_only_route):
                is_canary = entry.wave == 0 and not self.is_revert
                others = (e for e in queues[device.site] if not _goes_last(e.device))
                if any(each.wave == 0 or not is_canary for each in others):
                    entry.hold = "it runs a leader, so it goes last"

    def _block_unextended_restarts(self) -> None:
        """Block a device's upgrade if its ``strict`` replicas could lose their leases meanwhile.

        Short leases must be extended for the restart, which needs every voter of the site to be
        online. An operator can accept the risk by skipping the device. The rollback of an upgrade
        is never blocked.
        """
        expected = self.fleet.online.union(e.device.name for e in self.entries if _is_down(e))
        for entry in self.unfinished:
            device = entry.device
            is_next = entry.state == UpgradeState.READY and device.is_online and not entry.attempt
            is_at_risk = device.has_short_lease and device.status.system == releases.PACKAGE_SYSTEM
            if not (is_next and is_at_risk) or entry.is_skipped or self.is_revert:
                continue
            if missing := [e for e in self.fleet.voters.get(device.site, ()) if e not in expected]:
                risk = "a slow restart would stop its strict replicas; resuming accepts that"
                entry.hold = f"voter {join_truncated(missing)} is offline: {entry.hold or risk}"
                entry.is_blocked = True

    def _block_broken_gateways(self) -> bool:
        """Block the upgrade if an upgraded site gateway has lost a tunnel; return whether one has.

        The device's own checks after the upgrade cannot find this fault, because it hands the
        gateway role to a neighbour before it reboots.
        """
        if self.is_revert or not self.fleet.lost_tunnels:
            return False
        available = self.fleet.online - {e.device.name for e in self.entries if e.attempt}
        has_broken = False
        for entry in self.entries:
            name = entry.device.name
            is_upgraded = entry.has_tried and entry.state == UpgradeState.COMMITTED
            if not is_upgraded or entry.is_skipped or name not in available:
                continue
            if peers := [e for e in self.fleet.lost_tunnels.get(name, ()) if e in available]:
                entry.hold = (
                    f"it is upgraded, but its tunnel to {join_truncated(peers)} is down;"
                    " if that lasts, run `edgectl upgrade abort`"
                )
                entry.is_blocked = True
                has_broken = True
        return has_broken

    def _is_awaited(self, entry: _Entry) -> bool:
        """Return whether the rollout cannot end without an unfinished device."""
        since = entry.device.offline_since
        is_absent = since is not None and self.now > since + OFFLINE_GRACE
        is_canary = entry.wave == 0 and not self.is_revert
        return not entry.is_skipped and (is_canary or not is_absent)

    def _open_wave(self) -> int:
        """Return the last open wave. It stays open when a device of an earlier one returns."""
        if self.is_revert:
            return self.last_wave
        started = (
            e.wave for e in self.entries if e.has_tried or _key_of(e.device.permit) == self.key
        )
        wave = max(min(self.upgrade.wave, self.last_wave), max(started, default=0))
        if not self.may_advance:
            return wave
        awaited = (each for each in self.unfinished if self._is_awaited(each) or _is_down(each))
        blocking = (e.wave for e in awaited if e.wave == 0 or e.attempt or not e.hold)
        return max(wave, min(blocking, default=self.last_wave))

    def _reached_wave(self) -> int:
        """Return how far an upgrade had come. Its revert ignores waves, but opens none."""
        return max((e.wave for e in self.entries if e.has_tried or not e.is_finished), default=0)

    def _permit_preparation(self, wave: int) -> dict[str, str]:
        """Give a permit to each device of an open wave; return the witness that each one needs."""
        upgrade = self.upgrade
        witnesses = {}
        provers = {  # from the earliest wave, so that the witness rarely changes
            each.release: each.device.name
            for each in sorted(self.entries, key=lambda e: e.wave)[::-1]
            if each.release and waves.proves_release(each.device.report, upgrade, each.release)
        }
        for entry in self.unfinished:
            device = entry.device
            is_promoted = entry.wave <= upgrade.wave and not self.is_revert
            needs_proof = upgrade.action != "abort" and not is_promoted
            witness = self.culprit if self.is_revert else provers.get(entry.release, "")
            if entry.attempt:
                is_given_up = entry.is_stuck and (entry.is_skipped or not device.is_online)
                is_wanted = _key_of(entry.attempt) == self.key and not is_given_up
                entry.permit = attempts.renew(device, entry.attempt, is_wanted=is_wanted)
            elif entry.wave > wave:
                entry.hold = "its wave has not opened"
            elif needs_proof and not witness:
                entry.hold = "no device has committed its release; promote the upgrade to go on"
            elif device.is_online or _key_of(device.permit) == self.key:
                entry.permit = UpgradePermit(*self.key)
            if needs_proof and witness and entry.permit:
                witnesses[device.name] = witness
        return witnesses

    def _grant_attempts(self, down: Sequence[_Entry]) -> list[_Entry]:
        """Let ready devices switch; return them, and those whose gateway is moving away first."""
        affected = sum(each.state != UpgradeState.UNAFFECTED for each in self.entries)
        limit = allowed(self.upgrade.rollout.max_unavailable, affected)
        admission = Admission(limit, is_one_per_site=True)
        for entry in down:
            admission.admit(entry.device.site, entry.device.name)
        chosen: list[_Entry] = []
        ready = [
            each
            for each in self.unfinished
            if (each.state, each.is_revert) == (UpgradeState.READY, self.is_revert)
            if each.permit and each.device.is_online and not (each.attempt or each.hold)
        ]
        # A retry goes first, because its failure may halt the rollout.
        for entry in sorted(ready, key=lambda e: (e.is_skipped, not e.has_tried, e.wave)):
            device = entry.device
            if blocker := admission.site_blocker(device.site, device.name):
                entry.hold = f"waiting for {blocker} at the same site"
            elif not admission.has_room():
                entry.hold = "waiting for other devices (max_unavailable)"
            else:
                chosen.append(entry)
                admission.admit(device.site, device.name)
                if device.must_move_gateway and device.status.system != releases.PACKAGE_SYSTEM:
                    entry.hold = "moving the site's gateway to another device"
                else:
                    entry.permit = UpgradePermit(*self.key, device.status.attempts + 1, self.now)
        return chosen

    def _progress(self, wave: int, *, is_busy: bool) -> UpgradeProgress:
        upgrade = self.upgrade
        phases = ("reverting", "reverted") if self.is_revert else ("running", "complete")
        is_over = not is_busy and not any(map(self._is_awaited, self.unfinished))
        phase = "paused" if upgrade.action == "pause" and not is_over else phases[is_over]
        sizes = Counter(e.wave for e in self.entries if e.state != UpgradeState.UNAFFECTED)
        committed = Counter(e.wave for e in self.entries if e.state == UpgradeState.COMMITTED)
        cause = f"the upgrade failed on {self.culprit}" if self.culprit else ""
        return UpgradeProgress(
            target=upgrade.target,
            version=upgrade.version,
            phase="halted" if self.problem else phase,
            reason=self.problem or cause or ("it was aborted" if self.is_revert else ""),
            wave=wave,
            waves=tuple(
                UpgradeWaveRow(devices=sizes[n], committed=committed[n], is_open=n <= wave)
                for n in range(self.last_wave + 1)
            ),
            devices=tuple(map(self._row, self.entries)),
            without_updater=self.fleet.without_updater,
        )

    def _row(self, entry: _Entry) -> UpgradeDeviceRow:
        device = entry.device
        state = entry.state
        reason = device.status.reason if device.status.state == state else ""
        is_queued = state in {UpgradeState.PENDING, UpgradeState.READY} and not entry.attempt
        if is_queued or entry.is_blocked:
            reason = entry.hold or reason
        if self.is_revert and entry.is_finished and state not in FINAL_STATES:
            state = UpgradeState.REVERTED
            reason = "it had not been upgraded"
        return UpgradeDeviceRow(
            name=device.name,
            site=device.site,
            wave=entry.wave,
            state=UpgradeState.BLOCKED if entry.is_blocked else state,
            reason=reason,
            is_revert=entry.is_revert,
            is_online=device.is_online,
            is_stuck=entry.is_stuck,
            is_skipped=entry.is_skipped,
        )


def _goes_last(device: UpgradeDevice) -> bool:
    return device.has_leader or device.is_only_route


def _is_down(entry: _Entry) -> bool:
    return entry.attempt is not None and not entry.is_stuck


def _key_of(permit: UpgradePermit | None) -> tuple[int, bool] | None:
    return (permit.target, permit.is_revert) if permit else None
