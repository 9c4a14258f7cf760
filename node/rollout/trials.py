"""What a device knows of rollouts: trials on its disk, evidence in its memory.

A switch to a new version is acted on only when its trial is on disk. Going back is not
held up by a disk that refuses: it may be the bad version that filled it, and what was
not remembered is tried once more after the next start, nothing worse.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

from msgspec import Struct, field, structs
from msgspec.structs import replace

from edge import sealed_text, trust
from edge.documents import Deployment
from edge.errors import EdgeError, StoreError, WireError
from edge.model import Failure, SealedText
from edge.names import deployment_of
from edge.trust import Ledger
from node.device.device import Device
from node.rollout import blue_green, failures, fallback, trial, versions
from node.rollout.blue_green import Elder
from node.rollout.crash_loops import CrashLoops
from node.rollout.failures import LastWords
from node.rollout.fallback import Fallbacks
from node.rollout.health_reports import Proofs
from node.rollout.limits import Places
from node.rollout.trial import Look, Terms, Trials
from node.rollout.versions import Revisions, Staging

Tell = Callable[[str, str, str], None]
"""Writes down an event: kind, subject, text."""


class Staged(Struct, kw_only=True):
    """One device's part in the rollouts of its deployments."""

    device: Device
    tell: Tell
    trials: Trials = field(default_factory=Trials)
    proofs: Proofs = field(default_factory=Proofs)
    loops: CrashLoops = field(default_factory=CrashLoops)
    _saved: bytes = b""

    def load(self) -> None:
        """Take up what the disk says, and count this start."""
        self._saved = self.device.store.read_trials()
        try:
            if self._saved:
                self.trials.book = trial.decode(self._saved)
        except WireError:
            self.device.store.forget_trials()
        for failure in self.trials.restarted(self.device.clock()):
            self._tell_bad(failure)

    def staging(self) -> Staging:
        """Return what bears on a change of version now."""
        return Staging(
            proofs=self.proofs,
            controls=self._ledger.controls,
            bad=self.trials.bad,
            entered=self.trials.entered,
            given_up=self.trials.given_up,
            at=self._time(),
        )

    def enter(self, places: Places, held: Places, fallbacks: Fallbacks) -> None:
        """Put new versions on trial, on disk first.

        Raises `StoreError` when they cannot be remembered; then nothing has changed.
        """
        before = replace(self.trials)
        terms = {slot: fallbacks.terms(place) for slot, place in places.items()}
        was = {slot: each.version for slot, each in held.items()}
        elders = fallbacks.elders(places, held)
        self.trials.enter(terms, self._heads(), was, elders)
        try:
            self._save()
        except StoreError:
            # What is watched is still judged: it may be what filled the disk.
            self.trials = replace(before, terms={**before.terms, **terms})
            raise
        for slot, watch in self.trials.book.watched.items():
            known = before.book.watched.get(slot)
            if known is None or known.version != watch.version:
                self._tell_trial(slot, terms[slot])

    def begin(self, slot: str, version: int) -> None:
        """Remember, before a container is started, that its version begins."""
        self.trials.begin(slot, version)
        try:
            self._save()
        except StoreError as error:
            # Starts of the device are not held against it, failures are.
            self.tell("failed", "store", str(error))

    def lost(self, places: Places, revisions: Revisions) -> frozenset[tuple[str, int]]:
        """Return elders whose document was lost: their containers are let be."""
        return frozenset(
            (each.slot, each.version)
            for each in fallback.beside(places, self.trials.book)
            if (each.deployment, each.version) not in revisions
        )

    def count(self, now: float) -> None:
        """Let go what was kept for long enough, ``now`` by CLOCK_BOOTTIME."""
        book = self.trials.book
        found = dict(book.elders)
        for slot, elder in book.elders.items():
            if self._is_switched(slot, elder):
                found[slot] = blue_green.count(elder, self._keep_for(slot, elder), now)
        if found == book.elders:
            return
        self.trials.book = structs.replace(book, elders=found)
        self._tell_elders(book.elders, found)
        try:
            self._save()
        except StoreError as error:
            # It stays a while longer after the next start.
            self.tell("failed", "store", str(error))

    def leaves_at(self) -> float | None:
        """Return when `count` lets the next one go, by CLOCK_BOOTTIME."""
        times = (
            blue_green.leaves_at(elder, self._keep_for(slot, elder))
            for slot, elder in self.trials.book.elders.items()
        )
        return min((each for each in times if each is not None), default=None)

    def look(self, looks: Iterable[Look], now: float) -> trial.Findings:
        """Take in how slots on trial are doing, ``now`` by CLOCK_BOOTTIME."""
        found = self.trials.look(looks, now)
        for slot in found.proved:
            version = self.trials.book.proved[slot]
            self.tell("proved", slot, f"revision {version} proved itself")
        if found.proved:
            try:
                self._save()
            except StoreError as error:
                # It is watched once more after the next start.
                self.tell("failed", "store", str(error))
        return found

    def condemn(
        self, slot: str, reason: str, log: str, version: int = 0
    ) -> Failure | None:
        """Call the version on trial in a slot bad; None when it is no more.

        With ``version`` only that one: while its log was read, it may be overtaken.
        """
        if version and self.trials.watched(slot) != version:
            return None
        words = LastWords(plain=log, sealed=self.sealed(slot, log))
        failure = self.trials.condemn(slot, reason, self.device.clock(), words)
        if failure is not None:
            self._tell_bad(failure)
        return failure

    def tell_loop(self, slot: str, version: int, reason: str, log: str) -> None:
        """Remember for the next report what ends again and again, with its log."""
        sealed = self.sealed(slot, log)
        failure = Failure(
            slot=slot,
            deployment=deployment_of(slot),
            version=version,
            at=max(0.0, self.device.clock()),
            reason=reason[: failures.REASON_MAX],
            sealed_log=sealed,
        )
        self.loops.add(failure)
        self.tell("failing", slot, f"revision {version}: {reason}")

    def failures(self) -> tuple[Failure, ...]:
        """Return which versions fail here, for a report."""
        on_trial = self.trials.failures()
        return failures.told((*on_trial, *self.loops.known.values()))

    def is_due(self, later: Places, node: str) -> bool:
        """Return whether one of these changes waits for its window no longer."""
        at = self._time()
        found = (
            self._ledger.deployments.get(each.deployment) for each in later.values()
        )
        rollouts = (each.rollout for each in found if each)
        return any(
            each is None
            or each.window is None
            or versions.is_open(each.window, at, node)
            for each in rollouts
        )

    def sealed(self, slot: str, log: str) -> SealedText | None:
        """Return a log for the operators who may know the deployment's secrets."""
        ledger, deployment = self._ledger, deployment_of(slot)
        if ledger.trust is None:
            return None
        owner = ledger.owner(f"deployment/{deployment}") or ""
        now = max(self.device.clock(), ledger.floor)
        who = trust.readers(ledger.trust, owner, now)
        return sealed_text.seal(log, (each.seal for each in who))

    @property
    def _ledger(self) -> Ledger:
        return self.device.ledger

    def _time(self) -> float | None:
        """Return the wall clock, None while it is behind what was signed already."""
        at = self.device.clock()
        return at if at >= self._ledger.floor else None

    def _is_switched(self, slot: str, elder: Elder) -> bool:
        """Return whether its time runs: once it does, nothing said later stops it."""
        if not elder.version or elder.is_leaving:
            return elder.is_leaving
        deployment = deployment_of(slot)
        is_proved = self.trials.is_proved(slot, elder.beside)
        controls = self._ledger.controls
        return is_proved and fallback.is_promoted(controls, deployment, elder.beside)

    def _keep_for(self, slot: str, elder: Elder) -> float:
        """Return what was signed; for ever where that is not here any more."""
        name = deployment_of(slot)
        signed = self._ledger.deployments.get(name)
        if signed is None or signed.version != elder.beside:
            signed = self._overtaken(name, elder.beside)
        if signed is None or signed.rollout is None:
            return float("inf")
        return signed.rollout.keep_for

    def _overtaken(self, name: str, version: int) -> Deployment | None:
        """Return a version that runs here though a newer one was signed."""
        with suppress(EdgeError):  # damaged: the hub is asked for it elsewhere
            return self.device.store.deployment(name, version)
        return None

    def _heads(self) -> Mapping[str, int]:
        """Return the newest version of each deployment that has not ended."""
        heads = {name: each.version for name, each in self._ledger.deployments.items()}
        for stream in self.device.store.missing:
            kind, _, name = stream.partition("/")
            head = self._ledger.head(stream)
            if kind == "deployment" and head is not None:
                heads[name] = head.counter[0]
        return heads

    def _save(self) -> None:
        content = trial.encode(self.trials.book)
        if content != self._saved and (self._saved or self.trials.book != trial.Book()):
            self.device.store.write_trials(content)
            self._saved = content

    def _tell_trial(self, slot: str, terms: Terms) -> None:
        way = "" if terms.has_way_back else ", there is no way back"
        text = f"revision {terms.version} must be healthy for {terms.healthy_for:g} s"
        self.tell("trial", slot, text + way)

    def _tell_elders(self, before: blue_green.Elders, after: blue_green.Elders) -> None:
        for slot, elder in after.items():
            was = before[slot]
            if was.version and not elder.version:
                self.tell("left", slot, f"revision {was.version} was kept long enough")
            elif elder.is_leaving and not was.is_leaving:
                kept = f"revision {elder.version} stays for"
                text = f"{kept} {self._keep_for(slot, elder):g} s"
                self.tell("promoted", slot, f"revision {elder.beside}: {text}")

    def _tell_bad(self, failure: Failure) -> None:
        text = f"revision {failure.version} failed its trial: {failure.reason}"
        self.tell("bad", failure.slot, text)
