"""What a device believes and wants, between messages: judged, stored, then acted on.

The agent has no loop, no clock and no Podman: `receive` takes what arrived and writes
what was accepted, `replicas` says what to run, `report` what to tell the hub. Writing
comes before acting; when the disk refuses, what is believed is read from it again.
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
    """One device's beliefs; every change of them is on disk when a method returns."""

    device: Device
    journal: Journal
    facts: Facts
    intake: Intake = field(init=False)
    receiver: DocumentReceiver = field(init=False)
    places: dict[str, ReplicaPlace] = field(default_factory=dict)
    revisions: dict[tuple[str, int], documents.Deployment] = field(default_factory=dict)
    site: SiteWord = field(default_factory=SiteWord)
    """What the site said last; `decide` takes it in."""
    here: Here = field(default_factory=Here)
    """What was seen last of the containers."""
    given_up: set[str] = field(default_factory=set)
    """Slots that operators took from this device, until the site heard of it."""
    image_ids: ImageIds = field(init=False)
    _offered: frozenset[str] = frozenset()
    _standing: tuple[int, Facts, Standing] | None = None
    staged: Staged = field(init=False)
    later: Places = field(default_factory=dict)
    """What slots change to when its window opens."""
    switches: Places = field(default_factory=dict)
    """What slots change to by stopping a copy that neighbours count on."""
    _held_up: Places = field(default_factory=dict)
    _wanted: tuple[Replica, ...] | None = None
    """What follows from places, revisions, trials and secrets, until they change."""
    _standbys: tuple[Mapping[str, int], tuple[Replica, ...]] | None = None
    clock_set_by: Callable[[], float] = lambda: 0.0
    """By how many seconds the wall clock was set since this was last asked."""

    def __post_init__(self) -> None:
        """Take up where the disk says we were."""
        self.intake = Intake(ledger=self.device.ledger)
        self.receiver = DocumentReceiver(
            device=self.device, intake=self.intake, emit=self.tell
        )
        self.image_ids = ImageIds(self.device.store.folder)
        held = self.device.store.read_places()
        self.places = {place.slot: place for place in held}
        self.staged = Staged(device=self.device, tell=self.tell)
        self.staged.load()
        for name in self.device.store.damaged:
            self.tell("damaged", name, "set aside; the hub sends it again")
        for name in self.device.store.mended:
            self.tell("damaged", name, "mended from its copy")
        self._load_revisions()
        self.decide()

    @property
    def ledger(self) -> Ledger:
        """Return what is believed."""
        return self.device.ledger

    def tell(
        self, kind: str, subject: str, text: str, **parts: Unpack[DeviceParts]
    ) -> None:
        """Write down an event; a full disk must not stop the work."""
        try:
            self.journal.add(kind, subject, text, self.device.clock(), **parts)
        except StoreError:
            self.intake.refusals["journal: disk full"] += 1

    def receive(self, payload: bytes) -> bool:
        """Take a message; return whether anything new is believed."""
        self.look_at_clock()  # it may be set back before anybody looks again
        result = self.receiver.receive(payload, self.revisions)
        if result is None:
            self._recompute()
            return False
        received, has_new = result
        is_news = self.staged.proofs.take(received.evidence, self.ledger.deployments)
        if has_new or received.known or is_news:
            self.decide()
        return has_new or is_news

    def decide(self) -> None:
        """Decide anew what runs here, and remember it before anything acts on it.

        What cannot be remembered is not acted on: then everything stays as it was. So
        it does while the operator's word on this device is damaged, until it is back.
        """
        self._load_revisions()
        ledger, me = self.ledger, self.device.identity.device
        if ledger.is_hidden(f"node/{me}") and not ledger.is_revoked(me):
            return
        fallbacks = self._fallbacks()
        beliefs = Beliefs(
            places=self.places,
            unreadable=self._unreadable(),
            assignment=ledger.assignment,
            fallbacks=fallbacks,
            site=self.site,
        )
        decision = decide(beliefs)
        self._hear(decision)
        try:
            self.staged.enter(decision.places, self.places, fallbacks)
            self.device.store.write_places(decision.places.values())
        except StoreError as error:
            self.receiver.record_store_error(error)
            trials = self.staged.trials
            self._take_up(going_back(decision.places, self.places, trials))
            return
        self.later = decision.later
        self._take_up(decision.places)
        with suppress(StoreError):  # what is left over is removed another time
            used = (*self.places.values(), *self.kept())
            self.device.store.prune(ledger, used)

    def _hear(self, decision: Decision) -> None:
        """Take in what a decision says beside the places."""
        for refused in decision.refused:
            self.intake.count(refused)
            self.tell("refused", "assignment", refused.problem)
        self._offered = decision.offered
        self.switches, self._held_up = decision.switches, decision.held_up
        if decision.given_up:  # until the site speaks again, it did not give them
            self.given_up |= decision.given_up
            settled = self.site.settled.without(decision.given_up)
            self.site = replace(self.site, settled=settled)

    def kept(self) -> tuple[ReplicaPlace, ...]:
        """Return what our slots may go back to, and what runs beside them."""
        return kept(self.places, self.staged.trials.book)

    def _take_up(self, places: dict[str, ReplicaPlace]) -> None:
        """Let these be the places from now on."""
        before, self.places = self.places, places
        self._load_revisions()
        for slot, place in places.items():
            was = before.get(slot, place).version
            if place.version < was:
                text = f"revision {was} gave way to revision {place.version}"
                self.tell("went back", slot, text)

    def offered(self) -> dict[Slot, int]:
        """Return the slots the hub gave this device within limits, with their terms."""
        assignment = self.ledger.assignment
        given = assignment.replicas if assignment else ()
        return {
            Slot(each.slot): each.term for each in given if each.slot in self._offered
        }

    def can_catch_up(self) -> bool:
        """Return whether something was missed, and the disk would take it now.

        What had arrived and was not acted on is, then; the rest must be sent again.
        """
        if not self.receiver.needs_resend or not self.device.store.has_room():
            return False
        self.receiver.needs_resend = False
        self.decide()
        return not self.receiver.needs_resend

    def look_at_clock(self) -> None:
        """Notice that the wall clock was set: what it made us refuse may be right."""
        if seconds := self.clock_set_by():
            text = f"the clock was set by {seconds:.0f} s"
            self.tell("clock", self.device.name, text)
            self.receiver.needs_resend = True

    def standing(self) -> Standing:
        """Return what operators said of this device, and its own facts as labels.

        What the site has settled is not in it.
        """
        kept, ledger = self._standing, self.ledger
        if kept is None or (kept[0], kept[1]) != (ledger.revision, self.facts):
            me, name = self.device.identity.device, self.device.name
            status = assigned.device_status(ledger, me, name, self.facts)
            kept = (ledger.revision, self.facts, status)
            self._standing = kept
        return kept[2]

    def _fallbacks(self) -> Fallbacks:
        """Return what binds this device: operators, the site, and its own trials."""
        settled, staging = self.site.settled, self.staged.staging()
        standing = replace(self.standing(), settled=settled, staging=staging)
        law = Law(
            deployments=self.ledger.deployments,
            standing=standing,
            revisions=self.revisions,
        )
        trials, controls = self.staged.trials, self.ledger.controls
        return Fallbacks(trials=trials, controls=controls, law=law)

    def version(self, slot: str) -> int:
        """Return the version that runs in a slot of ours, 0 for none."""
        place = self.places.get(slot)
        return place.version if place else 0

    def replicas(self) -> tuple[Replica, ...]:
        """Return what this device should run now."""
        if self._wanted is None:
            self._wanted = self._replicas(self.places.values())
        found = wanted.informed(self._wanted, self.site.ended, self.site.notes)
        return wanted.held_back(found, self.site.waits, self.site.lapsed)

    def older(self) -> tuple[Replica, ...]:
        """Return what runs on beside a newer version of its slot."""
        found = wanted.elders(self._replicas(self._fallbacks().older(self.places)))
        return wanted.held_back(found, self.site.waits, self.site.lapsed)

    def replica(self, slot: str) -> Replica | None:
        """Return what belongs into a slot of ours, whether it may start yet or not."""
        place = self.places.get(slot)
        return next(iter(self._replicas((place,) if place else ())), None)

    def standbys(self) -> tuple[Replica, ...]:
        """Return what may have to run here: what neighbours do, what waits for later.

        Each in the version that would run here.
        """
        slots = self.site.standby
        if self._standbys is None or slots != self._standbys[0]:
            taken = assigned.taken_over(slots, self._fallbacks().law)
            places = (*self.later.values(), *self._held_up.values(), *taken)
            self._standbys = (slots, self._replicas(places))
        return self._standbys[1]

    def is_prepared(self, slot: str) -> bool:
        """Return whether a replica of ours has its image here and could be started."""
        replica = self.replica(slot)
        return replica is not None and self._has_image(replica)

    def is_ready(self, slot: str, version: int) -> bool:
        """Return whether what a slot changes to has its image and its secrets here."""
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
        found = wanted.replicas(
            places, self.revisions, self.device.secret_versions(), proved
        )
        found = wanted.configured(found, self.standing())
        return self.image_ids.told(found)

    def learn_image(self, manifest: str, image_id: str) -> None:
        """Take in the ID of an image that was signed by its manifest alone."""
        try:
            self.image_ids.learn(manifest, image_id)
        except StoreError as error:  # it is asked for again after the next start
            self.tell("failed", "store", str(error))
        self._recompute()

    def watch(self, looks: Iterable[Look], now: float) -> Findings:
        """Take in how slots on trial are doing, ``now`` by CLOCK_BOOTTIME."""
        found = self.staged.look(looks, now)
        if found.proved:
            self._recompute()
        return found

    def condemn(self, slot: str, reason: str, log: str, version: int = 0) -> None:
        """Give up a version on trial, 0 for whichever is, and go back if it can be."""
        if self.staged.condemn(slot, reason, log, version) is not None:
            self.decide()

    def has_trials(self, place: ReplicaPlace) -> bool:
        """Return whether a rollout judges this version, now or before."""
        signed = self.revisions.get((place.deployment, place.version))
        return signed is None or signed.rollout is not None

    def change_in_time(self) -> bool:
        """Make the changes whose window has opened; return whether there were any."""
        if not self.later or not self.staged.is_due(self.later, self.device.name):
            return False
        self.decide()
        return True

    def _recompute(self) -> None:
        """Forget what was computed from places, revisions, trials and secrets."""
        self._wanted, self._standbys = None, None

    def deployed(self) -> tuple[str, ...]:
        """Return the deployments that have not ended; one that is damaged has not."""
        missing = (each.rpartition("/")[2] for each in self.device.store.missing)
        return (*self.ledger.deployments, *missing)

    def untouchable(self) -> frozenset[str]:
        """Return slots whose signed revision was lost: their containers are let be."""
        lost = {
            slot
            for slot, place in self.places.items()
            if (place.deployment, place.version) not in self.revisions
        }
        return frozenset(lost)

    def _unreadable(self) -> dict[str, ReplicaPlace]:
        """Return what runs of deployments whose newest file is damaged: not ended.

        Its container is `untouchable` until the hub sent the document again.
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
        """Return the plain values of a replica's secrets by short name.

        Raises `TrustError` when a box is not what its outside says.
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
        """Return this device's word about itself; ``counter`` is (boot, seq)."""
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
        """Return the newest of every stream whose document is on this disk."""
        return inventory.held(self.ledger, self.device.store.missing)

    def _load_revisions(self) -> None:
        """Have the newest revisions at hand, what runs, and what to go back to."""
        places = (*self.places.values(), *self.kept())
        used = [(each.deployment, each.version) for each in places]
        newest, read = self.ledger.deployments, self._read_revision
        self.revisions = wanted.at_hand(newest, used, self.revisions, read)
        self._recompute()

    def _read_revision(self, name: str, version: int) -> documents.Deployment | None:
        try:
            return self.device.store.deployment(name, version)
        except EdgeError:
            return None
