"""The agent: holds the device's desired state and keeps it on disk.

It has no event loop and does not call Podman. `receive` takes a message from the hub,
`replicas` returns what should run, and `build_report` creates the status report. Every
change is written to disk before the device acts on it.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Unpack

from msgspec.structs import replace

from edge import __version__, documents, secret_files
from edge.documents import Report, schemas
from edge.errors import EdgeError, StoreError
from edge.events.parts import DeviceParts
from edge.model import Facts, Held, Neighbour, ReplicaPlace, ReplicaStatus
from edge.names import Slot
from edge.trust import Ledger
from node.containers import container_spec
from node.containers.replica import Replica
from node.desired import assigned, inventory, wanted
from node.desired.decide import Beliefs, Decision, SiteWord, decide
from node.desired.here import Here
from node.desired.image_ids import ImageIds
from node.desired.inbox import Intake
from node.desired.receiver import DocumentReceiver
from node.device.device import Device
from node.device.journal import Journal
from node.rollout.fallback import Fallbacks, going_back, kept
from node.rollout.limits import Law, Places, Standing
from node.rollout.trial import Findings, Look
from node.rollout.trials import Staged


@dataclass(slots=True, kw_only=True)
class Agent:
    """A device's desired state; every change is on disk when a method returns."""

    device: Device
    journal: Journal
    facts: Facts
    intake: Intake = field(init=False)
    receiver: DocumentReceiver = field(init=False)
    places: dict[str, ReplicaPlace] = field(default_factory=dict)
    revisions: dict[tuple[str, int], documents.Deployment] = field(default_factory=dict)
    site: SiteWord = field(default_factory=SiteWord)
    """The latest failover decision of the site, which `decide` uses."""
    here: Here = field(default_factory=Here)
    """The latest observed state of the containers."""
    given_up: set[str] = field(default_factory=set)
    """Slots that an operator removed from this device, until failover learns of it."""
    image_ids: ImageIds = field(init=False)
    _offered: frozenset[str] = frozenset()
    _status_cache: tuple[int, Facts, Standing] | None = None
    staged: Staged = field(init=False)
    later: Places = field(default_factory=dict)
    """Revision changes that wait for their maintenance window."""
    switches: Places = field(default_factory=dict)
    """Revision changes that stop a replica, and so need an update permit."""
    _awaiting_permit: Places = field(default_factory=dict)
    _desired: tuple[Replica, ...] | None = None
    """The desired replicas, cached until slots, revisions or secrets change."""
    _standbys: tuple[Mapping[str, int], tuple[Replica, ...]] | None = None
    clock_set_by: Callable[[], float] = lambda: 0.0
    """Returns the seconds that the wall clock jumped since the last call."""

    def __post_init__(self) -> None:
        """Restore the state from disk."""
        self.intake = Intake(ledger=self.device.ledger)
        self.receiver = DocumentReceiver(
            device=self.device, intake=self.intake, emit=self.tell
        )
        self.image_ids = ImageIds(self.device.store.folder)
        stored = self.device.store.read_places()
        self.places = {place.slot: place for place in stored}
        self.staged = Staged(device=self.device, tell=self.tell)
        self.staged.load()
        for name in self.device.store.damaged:
            self.tell("damaged", name, "moved to damaged/; the hub will send it again")
        for name in self.device.store.mended:
            self.tell("damaged", name, "restored from its copy")
        self._load_revisions()
        self.decide()

    @property
    def ledger(self) -> Ledger:
        """Return the trust ledger: all documents that the device has verified."""
        return self.device.ledger

    def tell(
        self, kind: str, subject: str, text: str, **parts: Unpack[DeviceParts]
    ) -> None:
        """Add an event to the log; a full disk is counted but does not raise."""
        try:
            self.journal.add(kind, subject, text, self.device.clock(), **parts)
        except StoreError:
            self.intake.refusals["journal: disk full"] += 1

    def receive(self, payload: bytes) -> bool:
        """Process a message from the hub; return whether it contained anything new."""
        self.look_at_clock()  # it may jump back before the next periodic check
        result = self.receiver.receive(payload, self.revisions)
        if result is None:
            self._clear_cache()
            return False
        received, has_new = result
        has_new_evidence = self.staged.proofs.take(
            received.evidence, self.ledger.deployments
        )
        if has_new or received.known or has_new_evidence:
            self.decide()
        return has_new or has_new_evidence

    def decide(self) -> None:
        """Recompute the desired state and save it before anything acts on it.

        Nothing changes if it cannot be saved, or while this device's node document is
        damaged and has not been resent.
        """
        self._load_revisions()
        ledger, me = self.ledger, self.device.identity.device
        if ledger.is_hidden(f"node/{me}") and not ledger.is_revoked(me):
            return
        fallbacks = self._rollback_policy()
        inputs = Beliefs(
            places=self.places,
            unreadable=self._unreadable(),
            assignment=ledger.assignment,
            fallbacks=fallbacks,
            site=self.site,
        )
        decision = decide(inputs)
        self._record_decision(decision)
        try:
            self.staged.enter(decision.places, self.places, fallbacks)
            self.device.store.write_places(decision.places.values())
        except StoreError as error:
            self.receiver.record_store_error(error)
            trials = self.staged.trials
            self._set_assigned(going_back(decision.places, self.places, trials))
            return
        self.later = decision.later
        self._set_assigned(decision.places)
        with suppress(StoreError):  # the next call prunes what is left
            used = (*self.places.values(), *self.kept())
            self.device.store.prune(ledger, used)

    def _record_decision(self, decision: Decision) -> None:
        """Log a decision's refusals, and store its results other than the slots."""
        for refused in decision.refused:
            self.intake.count(refused)
            self.tell("refused", "assignment", refused.problem)
        self._offered = decision.offered
        self.switches, self._awaiting_permit = decision.switches, decision.held_up
        if decision.given_up:  # drop them until the site's next decision
            self.given_up |= decision.given_up
            settled = self.site.settled.without(decision.given_up)
            self.site = replace(self.site, settled=settled)

    def kept(self) -> tuple[ReplicaPlace, ...]:
        """Return each slot's rollback revision and its old (blue) replica, if any."""
        return kept(self.places, self.staged.trials.book)

    def _set_assigned(self, places: dict[str, ReplicaPlace]) -> None:
        """Replace the assigned slots, and log every rollback."""
        before, self.places = self.places, places
        self._load_revisions()
        for slot, place in places.items():
            previous = before.get(slot, place).version
            if place.version < previous:
                text = (
                    f"rolled back from revision {previous} to revision {place.version}"
                )
                self.tell("went back", slot, text)

    def offered(self) -> dict[Slot, int]:
        """Return the valid slots in the hub's assignment, with their terms."""
        assignment = self.ledger.assignment
        replicas = assignment.replicas if assignment else ()
        return {
            Slot(each.slot): each.term
            for each in replicas
            if each.slot in self._offered
        }

    def can_catch_up(self) -> bool:
        """Retry after a failed write; return whether to request documents again.

        If the disk has room again, documents that were stored but not applied take
        effect.
        """
        if not self.receiver.needs_resend or not self.device.store.has_room():
            return False
        self.receiver.needs_resend = False
        self.decide()
        return not self.receiver.needs_resend

    def look_at_clock(self) -> None:
        """Log a wall clock jump, and request documents that it may have invalidated."""
        if seconds := self.clock_set_by():
            text = f"the clock jumped by {seconds:.0f} s"
            self.tell("clock", self.device.name, text)
            self.receiver.needs_resend = True

    def standing(self) -> Standing:
        """Return the device's site, labels (facts included) and scheduling state.

        The result does not include failover decisions.
        """
        cached, ledger = self._status_cache, self.ledger
        if cached is None or (cached[0], cached[1]) != (ledger.revision, self.facts):
            me, name = self.device.identity.device, self.device.name
            status = assigned.device_status(ledger, me, name, self.facts)
            cached = (ledger.revision, self.facts, status)
            self._status_cache = cached
        return cached[2]

    def _rollback_policy(self) -> Fallbacks:
        """Combine the signed limits, the failover state and the bake time results."""
        settled, gates = self.site.settled, self.staged.staging()
        status = replace(self.standing(), settled=settled, staging=gates)
        limits = Law(
            deployments=self.ledger.deployments,
            standing=status,
            revisions=self.revisions,
        )
        trials, controls = self.staged.trials, self.ledger.controls
        return Fallbacks(trials=trials, controls=controls, law=limits)

    def version(self, slot: str) -> int:
        """Return the revision assigned to a slot on this device, or 0."""
        place = self.places.get(slot)
        return place.version if place else 0

    def replicas(self) -> tuple[Replica, ...]:
        """Return the replicas that this device should run now."""
        if self._desired is None:
            self._desired = self._replicas(self.places.values())
        replicas = wanted.informed(self._desired, self.site.ended, self.site.notes)
        return wanted.held_back(replicas, self.site.waits, self.site.lapsed)

    def older(self) -> tuple[Replica, ...]:
        """Return the old (blue) replicas that run next to a newer revision."""
        replicas = wanted.elders(
            self._replicas(self._rollback_policy().older(self.places))
        )
        return wanted.held_back(replicas, self.site.waits, self.site.lapsed)

    def replica(self, slot: str) -> Replica | None:
        """Return the replica assigned to a slot, even if it may not start yet."""
        place = self.places.get(slot)
        return next(iter(self._replicas((place,) if place else ())), None)

    def standbys(self) -> tuple[Replica, ...]:
        """Return the replicas to prepare: failover candidates and pending updates.

        Each has the revision that it would run on this device.
        """
        slots = self.site.standby
        if self._standbys is None or slots != self._standbys[0]:
            taken = assigned.taken_over(slots, self._rollback_policy().law)
            places = (*self.later.values(), *self._awaiting_permit.values(), *taken)
            self._standbys = (slots, self._replicas(places))
        return self._standbys[1]

    def is_prepared(self, slot: str) -> bool:
        """Return whether a slot's replica has its image and could be started."""
        replica = self.replica(slot)
        return replica is not None and self._has_image(replica)

    def is_ready(self, slot: str, version: int) -> bool:
        """Return whether a slot's pending revision has its image and its secrets."""
        return all(
            self._has_image(each) and not each.waits_for
            for each in self.standbys()
            if (each.slot, each.version) == (slot, version)
        )

    def _has_image(self, replica: Replica) -> bool:
        images = container_spec.image_ids(replica, self.facts.architecture)
        return bool(images) and self.here.images.issuperset(images)

    def _replicas(self, places: Iterable[ReplicaPlace]) -> tuple[Replica, ...]:
        proved = self.staged.trials.book.proved
        replicas = wanted.replicas(
            places, self.revisions, self.device.secret_versions(), proved
        )
        replicas = wanted.configured(replicas, self.standing())
        return self.image_ids.told(replicas)

    def learn_image(self, manifest: str, image_id: str) -> None:
        """Record the ID of an image that was signed only by its manifest digest."""
        try:
            self.image_ids.learn(manifest, image_id)
        except StoreError as error:  # it is looked up again after a restart
            self.tell("failed", "store", str(error))
        self._clear_cache()

    def watch(self, samples: Iterable[Look], now: float) -> Findings:
        """Evaluate the slots that are in bake time; ``now`` is CLOCK_BOOTTIME."""
        results = self.staged.look(samples, now)
        if results.proved:
            self._clear_cache()
        return results

    def condemn(self, slot: str, reason: str, log: str, version: int = 0) -> None:
        """Mark a baking revision (0 for any) as failed, and roll back if possible."""
        if self.staged.condemn(slot, reason, log, version) is not None:
            self.decide()

    def has_trials(self, place: ReplicaPlace) -> bool:
        """Return whether this revision's deployment has a rollout with a bake time."""
        signed = self.revisions.get((place.deployment, place.version))
        return signed is None or signed.rollout is not None

    def change_in_time(self) -> bool:
        """Apply updates whose window has opened; return whether there were any."""
        if not self.later or not self.staged.is_due(self.later, self.device.name):
            return False
        self.decide()
        return True

    def _clear_cache(self) -> None:
        self._desired, self._standbys = None, None

    def deployed(self) -> tuple[str, ...]:
        """Return the names of deployments not removed, including damaged ones."""
        missing = (each.rpartition("/")[2] for each in self.device.store.missing)
        return (*self.ledger.deployments, *missing)

    def untouchable(self) -> frozenset[str]:
        """Return the slots whose revision is lost; their containers are left alone."""
        lost = {
            slot
            for slot, place in self.places.items()
            if (place.deployment, place.version) not in self.revisions
        }
        return frozenset(lost)

    def _unreadable(self) -> dict[str, ReplicaPlace]:
        """Return the slots of deployments whose newest document is damaged.

        They stay in `frozen_slots` until the hub has resent the document.
        """
        ledger, missing = self.ledger, self.device.store.missing
        if ledger.is_revoked(self.device.identity.device):
            return {}
        return {
            slot: place
            for slot, place in self.places.items()
            if place.deployment not in ledger.deployments
            and f"deployment/{place.deployment}" in missing
        }

    def open_secrets(self, replica: Replica) -> dict[str, bytes]:
        """Decrypt a replica's secrets, keyed by short name.

        Raises `TrustError` if a secret's content does not match its header.
        """
        deployment = replica.deployment
        return {
            short: self.device.open_secret(f"{deployment}/{short}")
            for short in sorted(replica.workload.secrets)
        }

    def report(
        self,
        *,
        counter: tuple[int, int],
        instance: str,
        address: str,
        replicas: Iterable[ReplicaStatus],
        neighbours: Iterable[Neighbour] = (),
    ) -> Report:
        """Build this device's status report; ``counter`` is (boot, seq)."""
        boot, seq = counter
        return Report(
            fleet=self.ledger.fleet,
            node=self.device.name,
            device=self.device.identity.device,
            boot=boot,
            seq=seq,
            instance=instance,
            address=address,
            facts=self.facts,
            replicas=tuple(replicas),
            held=self.held(),
            schemas=schemas.said(
                schemas.newest(), __version__, (secret_files.FEATURE,)
            ),
            neighbours=tuple(neighbours),
            failures=self.staged.failures(),
        )

    def held(self) -> tuple[Held, ...]:
        """Return the newest version of every stream that is stored on this device."""
        return inventory.held(self.ledger, self.device.store.missing)

    def _load_revisions(self) -> None:
        """Load the newest revisions, the running ones and the rollback targets."""
        places = (*self.places.values(), *self.kept())
        used = [(each.deployment, each.version) for each in places]
        newest, read = self.ledger.deployments, self._read_revision
        self.revisions = wanted.at_hand(newest, used, self.revisions, read)
        self._clear_cache()

    def _read_revision(self, name: str, version: int) -> documents.Deployment | None:
        try:
            return self.device.store.deployment(name, version)
        except EdgeError:
            return None
