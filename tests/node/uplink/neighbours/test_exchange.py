"""Signed documents pass from device to device while no hub can be reached."""

from random import Random

from hypothesis import given
from hypothesis import strategies as st

from edge import envelope
from edge.sim.device.disk import SimDisk, SimJournal
from netmesh.view import MeshView, Peer
from node.desired.agent import Agent
from node.device.device import Device
from node.device.identity import Identity
from node.uplink.neighbours.exchange import DocumentSync
from tests.support import builders as a

N1, N2, N3 = (a.Device(f"n{number}") for number in (1, 2, 3))
LASTS = 1800
"""Seconds: enough rounds, also where much of what is said gets lost."""
MOVED = a.trusted(2, hubs=(a.hub_site(url="https://hub.new:8443"),))
SLOT = a.plan_slot("web/web.1", N2, version=2)
NEWS = (
    a.signed(MOVED),
    a.signed(a.revocation()),
    a.signed(a.node(N1, 2, scheduling="cordoned")),
    a.signed(a.member(N3)),
    a.signed(a.deployment("web", 2)),
    a.signed(a.tombstone("old", 2)),
    a.signed(a.plan(N1, N2, N3, seq=9, slots=(SLOT,))),
)
"""What happened while n1 was away."""


def member(device: a.Device, *envelopes: bytes) -> Agent:
    """A device of the site with these documents on its disk."""
    ledger, disk = a.empty_ledger(me=device.id, counts_uses=False), SimDisk(Random(1))
    keys = Identity(
        sign=device.sign,
        seal=device.seal,
        public=device.keys,
        tls=device.tls.seed,
        mesh=device.mesh,
    )
    made = Agent(
        device=Device(identity=keys, store=disk, ledger=ledger, clock=lambda: a.NOW),
        journal=SimJournal(lambda _: None),
        facts=a.facts(),
    )
    for each in (a.signed(a.trusted()), a.signed(a.voucher()), *envelopes):
        made.receive(envelope.bundle([each]))
    return made


def joined(device: a.Device, *others: bytes) -> Agent:
    """One that joined beside another, and ran two deployments."""
    verdicts = [a.trust.judge(a.signed(a.member(device)), _ledger(), a.NOW)]
    made = member(device)
    made.ledger.record(verdicts[0])
    made.device.store.save_documents(verdicts, made.ledger)
    neighbour = N2 if device is N1 else N1
    first = (a.member(neighbour), a.deployment("web"), a.deployment("old"))
    known = [*map(a.signed, first), a.signed(a.plan(N1, N2)), *others]
    assert made.receive(envelope.bundle(known))
    return made


def _ledger():
    return a.ledger_of([a.signed(a.trusted()), a.signed(a.voucher())])


class Site:
    """Some devices, and wires that lose a share of what is said."""

    def __init__(self, *agents: Agent, loss: float = 0.0, seed: int = 0) -> None:
        self.now, self.loss, self.luck, self.said = 0.0, loss, Random(seed), 0
        self.deaf: set[str] = set()
        self.calendar: list[tuple[float, int, object]] = []
        self.parts = {}
        for each in agents:
            me = each.device.identity.device
            self.parts[me] = DocumentSync(
                agent=each,
                mesh=Wire(self, me),
                rng=Random(1),
                clock=lambda: self.now,
                call_later=self.later,
                on_bundle=each.receive,
            )

    def later(self, seconds: float, action: object) -> None:
        """Put something into the calendar."""
        self.calendar.append((self.now + seconds, len(self.calendar), action))

    def play(self, who: Agent, *, has_hub: bool = False, lasts: float = LASTS) -> None:
        """Let a device look every ten seconds, as its daemon does."""
        part = self.parts[who.device.identity.device]
        for second in range(0, lasts, 10):
            self.later(second, lambda: part.tick(has_hub=has_hub))
        while self.calendar:
            self.calendar.sort(reverse=True)
            self.now, _, action = self.calendar.pop()
            action()


class Wire:
    """The mesh as one of them has it."""

    def __init__(self, site: Site, me: str) -> None:
        self.site, self.me = site, me

    @property
    def view(self) -> MeshView:
        """All others are alive."""
        others = [each for each in self.site.parts if each != self.me]
        return MeshView(at=0.0, peers={e: Peer(device=e, name=e, state="alive") for e in others})

    def send_message(self, device: str, body: bytes) -> None:
        """Bring a message, unless it gets lost."""
        self.site.said += 1
        is_lost = self.site.luck.random() < self.site.loss
        if not is_lost and device not in self.site.deaf:
            part = self.site.parts[device]
            self.site.later(0.001, lambda: part.handle_message(self.me, body))


def heads(who: Agent) -> dict[str, tuple[int, ...]]:
    """What a device believes, by stream."""
    return {stream: head.counter for stream, head in who.ledger.heads.items()}


@given(st.sampled_from((0.0, 0.1, 0.25)), st.integers(0, 2**32))
def test_who_was_away_believes_in_the_end_what_the_neighbour_does(loss, seed):
    """Whatever gets lost on the way; what has ended is ended here, too."""
    behind, ahead = joined(N1), joined(N2, *NEWS)
    Site(behind, ahead, loss=loss, seed=seed).play(behind)
    assert heads(behind) == heads(ahead)
    assert behind.ledger.trust == MOVED
    assert behind.device_status().scheduling == "cordoned"
    assert list(behind.ledger.deployments) == ["web"]
    assert not behind.intake.refusals


def test_a_neighbour_that_does_not_answer_is_passed_over():
    """One of the first release knows no such question."""
    behind, ahead = joined(N1), joined(N2, *NEWS)
    site = Site(behind, ahead, joined(N3))
    site.deaf.add(N3.id)
    site.play(behind)
    assert behind.ledger.trust == MOVED


def test_who_has_all_says_little():
    """A question and its answer each minute without a hub, each hour with one."""
    for has_hub, said in ((False, 2 * 60), (True, 2)):
        site = Site(joined(N1, *NEWS), joined(N2, *NEWS))
        first = next(iter(site.parts.values())).agent
        site.play(first, has_hub=has_hub, lasts=3600)
        assert site.said == said


def test_other_messages_are_left_to_others():
    """Leases and permits take the same way."""
    site = Site(joined(N1))
    assert not site.parts[N1.id].handle_message(N2.id, b"\x91\xa1r")
