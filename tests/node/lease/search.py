"""A breadth-first search of every order of a small scenario's events, over the real lease code.

Each event happens at one of its instants, or never. A request that was sent stays deliverable, so
it can be lost, delayed, reordered and duplicated. All clocks run at the same rate.
"""

import pickle
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from edge.documents import Voters
from edge.names import Slot
from edge.placement.quorum import quorum_size
from netmesh.gossip import RESTART_GRACE_MAX
from netmesh.view import MeshView
from node.desired.layout_records import Barrier, SiteLayout
from node.failover import restarts
from node.failover.barrier import SwitchBarrier
from node.lease.limit import ExtensionLimit, LimitRecord
from node.lease.manager import DesiredLease, LeaseManager, OutgoingLeaseMessage
from node.lease.protocol import LeaseMessage, LeaseRequest, Voter

LEASE = 4.0
LONG_LEASE = 30.0
START = 1000.0
"""The clock at a scenario's instant 0, when device ``a`` has just got the lease."""

Action = Literal[
    "request",
    "fence",
    "extend",
    "release",
    "adopt",
    "restart",
    "reboot",
    "restore",
    "damage",
    "power-off",
    "agree",
    "rollback",
    "upgrade",
    "lengthen",
]
"""``adopt`` fetches the newest voter list. ``restore`` boots with the disk of instant 0.

``agree`` reads the gossip of all devices about the extension limit. ``rollback`` restarts the
daemon as release 0.6.0, which has no such limit, and ``upgrade`` as the current one. ``lengthen``
requests `LONG_LEASE`, as after a deploy.

``fence`` lets a voter end its votes for the old layout, if it may. The new layout starts once most
voters are fenced, and needs no lease.
"""
Gossip = tuple[tuple[str, bytes], ...]
BARRIER = Barrier(sources=(1,), previous=1, waiting=("db",))
SWITCH = SiteLayout(revision=2, number=1, first=2, newest=2, changed=("db",))
"""Every device has accepted this switch, and none stops its old container."""


class Event(NamedTuple):
    device: str
    action: Action
    instants: tuple[int, ...]


class VoterList(NamedTuple):
    version: int
    members: str
    confirmed_off: str = ""
    """The list is signed once these devices are off, instead of once a majority has the last."""


@dataclass(frozen=True)
class Scenario:
    """Devices are named by single letters."""

    events: tuple[Event, ...]
    lists: tuple[VoterList, ...] = (VoterList(1, "abc"),)
    has_delayed_replies: bool = False
    """Otherwise a reply arrives at once or is lost, which leaves far fewer states."""
    has_long_delays: bool = True
    """Otherwise a packet is lost unless it arrives before the next instant."""
    hidden: str = ""
    """The devices that the hub omits from the site's plan."""
    quick: str = ""
    """The devices whose daemons start quickly. All ask for the longest extension all the same."""
    old: str = ""
    """The devices that run release 0.6.0 at instant 0."""
    has_agreed: bool = False
    """Whether the devices have had the time to agree on the extension limit before instant 0."""


@dataclass(frozen=True)
class Result:
    states: int
    holders: frozenset[str]
    """The devices that held a lease in any state, each with the replica."""
    overlap: tuple[str, ...]
    """The shortest sequence of steps after which two devices hold the lease, if there is one."""


class Packet(NamedTuple):
    sender: str
    recipient: str
    message: LeaseMessage


class State(NamedTuple):
    instant: int
    devices: tuple[int, ...]
    """For each device, an index into `Search.managers`."""
    packets: int
    """A bit for each of `Search.packets` that was sent."""
    events: int
    """A bit for each event that can still happen."""
    newest_list: int


class Manager(LeaseManager, kw_only=True):
    """A device's lease manager, with the facts that the search changes beside it."""

    is_fenced: bool = False
    ignored_limit: LimitRecord | None = None
    """While release 0.6.0 runs: the record that stays on the disk."""

    def downgrade(self) -> None:
        """Behave as release 0.6.0 does. Call this again after each input."""
        self.ignored_limit = self.stored_limit
        self.voter.limit = ExtensionLimit()

    @property
    def stored_limit(self) -> LimitRecord:
        return self.ignored_limit or self.voter.limit.record

    def attach_barrier(self) -> SwitchBarrier:
        record = replace(SWITCH, barrier=replace(BARRIER, is_fenced=self.is_fenced))
        agent = SimpleNamespace(layouts=SimpleNamespace(records={"shop": record}))
        barrier = SwitchBarrier(agent, self, gossip=None)
        # Any device may ask for the old lease, as one does that has yet to learn of the switch.
        self.is_stopping = lambda _slot: False
        return barrier

    def detach_barrier(self) -> None:
        """Remove the barrier's callbacks, which can be neither copied nor compared."""
        self.site_revision = None
        self.is_stopping = None
        self.voter.is_outdated = None


OFF = 0
"""The index of the manager that stands for a device without power."""


def set_bits(mask: int) -> Iterator[int]:
    while mask:
        index = mask.bit_length() - 1
        mask ^= 1 << index
        yield index


class Search:
    """Numbers the device states and packets, so that the lease code handles each input once."""

    def __init__(self, scenario: Scenario) -> None:
        self.scenario = scenario
        voters = "".join(each.members for each in scenario.lists)
        self.names = sorted({"a", *voters, *(each.device for each in scenario.events)})
        self.instants = sorted({at for each in scenario.events for at in each.instants})
        self.managers = [Manager(me="", voter=Voter(me=""))]
        self.packets: list[Packet] = []
        self._manager_numbers: dict[bytes, int] = {}
        self._packet_numbers: dict[Packet, int] = {}
        self._transitions: dict[tuple, tuple[int, int]] = {}
        self._initial = self._set_up_site()

    def run(self) -> Result:
        devices = tuple(self._number_manager(self._initial[name]) for name in self.names)
        first = State(self.instants[0], devices, 0, 2 ** len(self.scenario.events) - 1, 0)
        parents: dict[State, State | None] = {first: None}
        queue = deque([first])
        all_holders: set[str] = set()
        while queue:
            state = queue.popleft()
            holders = self._lease_holders(state)
            all_holders.update(holders)
            if len(holders) > 1:
                return Result(len(parents), frozenset(all_holders), self._trace(state, parents))
            for _, successor in self._successors(state):
                if successor not in parents:
                    parents[successor] = state
                    queue.append(successor)
        return Result(len(parents), frozenset(all_holders), ())

    def _set_up_site(self) -> dict[str, Manager]:
        site = {name: Manager(me=name, voter=Voter(me=name)) for name in self.names}
        for manager in site.values():
            manager.attach_barrier()
            self._apply_documents(manager, self.scenario.lists[0].version, 0.0)
            if manager.me in self.scenario.old:
                manager.downgrade()
        if self.scenario.has_agreed:
            for now in (0.0, 1.0, START / 2):
                gossip = self._gossip(site.values())
                for manager in site.values():
                    self._agree(manager, gossip, now)
        for peer, request in request_lease(site["a"], START):
            for _, reply in site[peer].receive("a", request, START):
                site["a"].receive(peer, reply, START)
        assert site["a"].held_leases(START)
        return site

    def _grace(self, name: str) -> int:
        return restarts.grace_period(1.0) if name in self.scenario.quick else RESTART_GRACE_MAX

    def _gossip(self, managers: Iterable[Manager]) -> Gossip:
        current = (each for each in managers if each.me and not each.ignored_limit)
        return tuple(
            (e.me, e.voter.limit.gossip(e.me, e.voter.site, self._grace(e.me))) for e in current
        )

    def _agree(self, manager: Manager, gossip: Gossip, now: float) -> None:
        if not manager.ignored_limit:
            entries = {name: {restarts.LIMIT_GOSSIP_KEY: body} for name, body in gossip}
            view = MeshView(at=now, gossip=entries)
            restarts.agree_on_limit(manager.voter, self._grace(manager.me), view, now)

    def _lease_holders(self, state: State) -> list[str]:
        """A lease counts to its very end, because the guard needs the last seconds for the kill."""
        managers = [self.managers[number] for number in state.devices]
        holders = (each for manager in managers for each in manager.holders.values())
        running = [f"{e.me} {e.slot}" for e in holders if e.until > START + state.instant]
        voters = self.scenario.lists[state.newest_list].members
        fenced = sum(each.is_fenced for each in managers if each.me in voters)
        return [*running, "the new layout"] if fenced >= quorum_size(len(voters)) else running

    def _trace(self, state: State, parents: dict[State, State | None]) -> tuple[str, ...]:
        steps = []
        while parent := parents[state]:
            step = next(step for step, after in self._successors(parent) if after == state)
            steps.append(f"{state.instant} s: {step}")
            state = parent
        return tuple(reversed(steps))

    def _successors(self, state: State) -> Iterator[tuple[object, State]]:
        events = self.scenario.events
        if state.instant < self.instants[-1]:
            later = self.instants[self.instants.index(state.instant) + 1]
            left = sum(1 << i for i in set_bits(state.events) if max(events[i].instants) >= later)
            packets = state.packets if self.scenario.has_long_delays else 0
            yield "time passes", state._replace(instant=later, packets=packets, events=left)
        if self._can_sign_next_list(state):
            yield "the next list is signed", state._replace(newest_list=state.newest_list + 1)
        for index in set_bits(state.events):
            event = events[index]
            if state.instant in event.instants:
                after, sent = self._apply(state, event.device, event.action)
                left = state.events ^ 1 << index
                yield event, after._replace(packets=state.packets | sent, events=left)
        for index in set_bits(state.packets):
            packet = self.packets[index]
            after, replies = self._apply(state, packet.recipient, index)
            if self.scenario.has_delayed_replies:
                yield packet, after._replace(packets=state.packets | replies)
                continue
            yield packet, after
            for reply in set_bits(replies):
                yield (packet, self.packets[reply]), self._apply(after, packet.sender, reply)[0]

    def _can_sign_next_list(self, state: State) -> bool:
        """Return whether `edgectl` would change the voters now."""
        current, *later = self.scenario.lists[state.newest_list :]
        if not later:
            return False
        devices = dict(zip(self.names, state.devices, strict=True))
        if later[0].confirmed_off:
            return all(devices[name] == OFF for name in later[0].confirmed_off)
        versions = [self.managers[devices[name]].voter.version for name in current.members]
        return versions.count(current.version) >= quorum_size(len(versions))

    def _apply(self, state: State, name: str, step: Action | int) -> tuple[State, int]:
        """Give a device an event or a packet's number; return the state and the packets sent."""
        position = self.names.index(name)
        before = state.devices[position]
        gossip = self._gossip(self.managers[e] for e in state.devices) if step == "agree" else ()
        key = (before, step, state.instant, state.newest_list, gossip)
        if key not in self._transitions:
            self._transitions[key] = self._run_device(*key)
        after, sent = self._transitions[key]
        if after == before:
            return state, sent
        devices = (*state.devices[:position], after, *state.devices[position + 1 :])
        return State(state.instant, devices, state.packets, state.events, state.newest_list), sent

    def _run_device(
        self, number: int, step: Action | int, instant: int, newest_list: int, gossip: Gossip
    ) -> tuple[int, int]:
        if number == OFF or step == "power-off":
            return OFF, 0
        now = START + instant
        manager = pickle.loads(pickle.dumps(self.managers[number]))  # noqa: S301 - a fast copy
        barrier = manager.attach_barrier()
        manager.voter.set_manifest_lease(LEASE, now)
        match step:
            case int():
                packet = self.packets[step]
                messages = manager.receive(packet.sender, packet.message, now)
            case "request" | "extend":
                manager.restart_grace = RESTART_GRACE_MAX if step == "extend" else 0.0
                messages = request_lease(manager, now)
                manager.restart_grace = 0.0
            case "lengthen":
                messages = request_lease(manager, now, LONG_LEASE)
            case "agree":
                self._agree(manager, gossip, now)
                messages = []
            case "fence":
                manager.is_fenced |= barrier._may_fence("shop", SWITCH, now)  # noqa: SLF001
                messages = []
            case "release":
                messages = manager.step({}, frozenset(), now)
            case "adopt":
                self._apply_documents(manager, self.scenario.lists[newest_list].version, now)
                messages = manager.renew(now)
            case _:
                manager = self._start_daemon(manager, step, now)
                messages = manager.renew(now)
        if manager.ignored_limit:
            manager.downgrade()
            messages = [(peer, _unmarked(message)) for peer, message in messages]
        sent = {self._number_packet(Packet(manager.me, *each)) for each in messages}
        return self._number_manager(manager), sum(1 << index for index in sent)

    def _start_daemon(self, old: Manager, action: Action, now: float) -> Manager:
        """Keep what `FailoverLoop` keeps on the disk and, for a restart, on the tmpfs."""
        source = self._initial[old.me] if action == "restore" else old
        disk = source.voter
        voter = Voter(me=old.me, limit=ExtensionLimit(record=source.stored_limit))
        if action == "damage" or disk.is_uninformed(now):
            voter.mark_uninformed(now)
        if action != "damage":
            voter.terms.update(disk.terms)
            voter.record_lease_length(disk.longest_lease, now)
        is_restart = action in {"restart", "rollback", "upgrade"}
        is_fenced = old.is_fenced and (is_restart or action == "reboot")
        manager = Manager(me=old.me, voter=voter, is_fenced=is_fenced)
        manager.attach_barrier()
        if action == "rollback" or (source.ignored_limit and action != "upgrade"):
            manager.downgrade()
        if is_restart:
            votes = {slot: replace(each, revision=0) for slot, each in old.voter.promises.items()}
            voter.restore_votes(votes or None, old.voter.survey.ends_at, now)
            for lease in old.held_leases(now).values():
                manager.restore(lease, LEASE)
        else:
            voter.restore_votes(None, None, now)
        self._apply_documents(manager, disk.version, now)
        return manager

    def _apply_documents(self, manager: Manager, version: int, now: float) -> None:
        members = next(each.members for each in self.scenario.lists if each.version == version)
        document = Voters(fleet="f", site="s", version=version, voters=tuple(members), issued_at=0)
        manager.voter.site_devices = frozenset(self.names).difference(self.scenario.hidden)
        manager.voter.set_manifest_lease(LEASE, now)
        manager.set_voters(document, now)

    def _number_manager(self, manager: Manager) -> int:
        manager.detach_barrier()
        key = msgspec.msgpack.encode(manager, order="deterministic")
        if key not in self._manager_numbers:
            self._manager_numbers[key] = len(self.managers)
            self.managers.append(manager)
        return self._manager_numbers[key]

    def _number_packet(self, packet: Packet) -> int:
        if packet not in self._packet_numbers:
            self._packet_numbers[packet] = len(self.packets)
            self.packets.append(packet)
        return self._packet_numbers[packet]


def _unmarked(message: LeaseMessage) -> LeaseMessage:
    """Return a message as release 0.6.0 sends it."""
    return replace(message, is_extension=None) if isinstance(message, LeaseRequest) else message


def request_lease(manager: Manager, now: float, lease: float = LEASE) -> list[OutgoingLeaseMessage]:
    """Acquire or renew the lease. Device ``a`` uses term 1, ``b`` term 2, and so on."""
    term = ord(manager.me) - ord("a") + 1
    wanted = {Slot("shop/db.1"): DesiredLease(term=term, lease=lease)}
    return manager.step(wanted, frozenset(manager.holders), now)
