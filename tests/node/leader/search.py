"""A breadth-first search for a lost write, over the real election, list and lease code.

A scenario allows each action a number of times, in any order, on any device, and with any subset
of the voters in reach. The replicas' claims name their copies but hide their bids and roles, so
any replica may bid at any time. The program keeps its half of the invariant and does no more: a
write reaches only the copies that it is told to wait for. A deposed leader is not killed, and keeps
writing to the copies that have not followed a successor.

`tests.node.lease.search` covers the timing of the lease itself.
"""

import pickle
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from itertools import combinations
from typing import Literal, NamedTuple

import msgspec

from edge.documents import Voters
from edge.names import Slot
from edge.placement.quorum import quorum_size
from node.leader import in_sync
from node.leader.election import LeaderElection, Local, Site
from node.leader.messages import LeaderClaim, ProgramReport
from node.lease.limit import LimitRecord
from node.lease.manager import LeaseManager, OutgoingLeaseMessage
from node.lease.protocol import LeaseMessage, LeaseRequest, Voter

NAME = Slot("shop/db~site")
LEASE = 100.0
"""Longer than a new or rebooted voter is uninformed."""
ROUNDS_MAX = 6
"""Enough for a bid to raise its term, read, write an empty list, list its copy, and lead."""

Action = Literal[
    "elect", "write", "propose", "renew", "reboot", "wipe", "restore", "change", "deliver"
]
"""``elect`` lets the leases expire first. ``restore`` boots with the disk of the first state.

``change`` signs the next list of voters. ``deliver`` is the late arrival of the last lost request.
"""


class VoterList(NamedTuple):
    version: int
    members: str
    removed: str = ""
    """The devices that are confirmed to be off for good, as in `edgectl node replace`."""


@dataclass(frozen=True)
class Scenario:
    """Devices are named by single letters. At first, ``a`` has the only copy, with one write."""

    actions: Mapping[Action, int]
    replicas: str = "abc"
    min_copies: int = 1
    listed: str = "abc"
    """The list with which ``a`` leads in the first state; "" for a site's first start."""
    lists: tuple[VoterList, ...] = (VoterList(1, "abc"),)
    restores_in_gap: bool = False
    """Otherwise a disk is restored only while the other voters know the newest list and write."""
    absent: str = ""
    """The voters that stopped answering ``a`` long before the first state, and miss its writes."""
    limited_voters: str = ""
    """The voters that have the extension limit. The others ignore it, as release 0.6.0 does."""


@dataclass(frozen=True)
class Result:
    states: int
    leaders: frozenset[str]
    """The devices that an ``elect`` made the leader in any state."""
    loss: tuple[str, ...]
    """The shortest sequence of steps after which the newest leader lacks a write, if any."""


class Copy(NamedTuple):
    """A replica's volume, and what its program has in memory."""

    id: str = ""
    writes: tuple[int, ...] = ()
    followed: int = 0
    """The highest fence of a leader that it was or has followed."""
    is_leading: bool = False
    wait_for: tuple[str, ...] = ()


class Packet(NamedTuple):
    sender: str
    recipient: str
    message: LeaseMessage


class State(NamedTuple):
    now: float
    daemons: tuple[int, ...]
    """For each device, an index into `Search.elections`."""
    copies: tuple[Copy, ...]
    acknowledged: tuple[int, ...]
    newest_fence: int
    newest_list: int
    lost_request: Packet | None
    actions_left: tuple[int, ...]


OFF = 0


def subsets(names: str) -> Iterator[str]:
    for size in range(len(names) + 1):
        yield from map("".join, combinations(names, size))


def with_item(items: tuple, index: int, item: object) -> tuple:
    return (*items[:index], item, *items[index + 1 :])


class Search:
    """Numbers the daemons' states, so that the real code handles each input once."""

    def __init__(self, scenario: Scenario) -> None:
        self.scenario = scenario
        self.names = "".join(
            sorted({*scenario.replicas, *"".join(e.members for e in scenario.lists)})
        )
        self.elections: list[LeaderElection] = [self._new_election(Voter(me=""))]
        self._numbers: dict[bytes, int] = {}
        self._tick = cache(self._tick_daemon)
        self._receive = cache(self._receive_message)
        self._boot = cache(self._boot_daemon)
        self._adopt = cache(self._adopt_voters)
        self._first = self._set_up_site()

    def run(self) -> Result:
        parents: dict[State, State | None] = {self._first: None}
        queue = deque([self._first])
        leaders: set[str] = set()
        while queue:
            state = queue.popleft()
            for _, after in self._successors(state):
                if after in parents:
                    continue
                parents[after] = state
                queue.append(after)
                for name, copy in zip(self.names, after.copies, strict=True):
                    if not copy.is_leading or copy.followed != after.newest_fence:
                        continue
                    if after.newest_fence != state.newest_fence:
                        leaders.add(name)
                    if not set(after.acknowledged) <= set(copy.writes):
                        return Result(len(parents), frozenset(leaders), self._trace(after, parents))
        return Result(len(parents), frozenset(leaders), ())

    def _trace(self, state: State, parents: dict[State, State | None]) -> tuple[str, ...]:
        steps = []
        while parent := parents[state]:
            steps.append(next(step for step, after in self._successors(parent) if after == state))
            state = parent
        return tuple(reversed(steps))

    def _set_up_site(self) -> State:
        scenario = self.scenario
        daemons = (self._number(self._new_election(self._new_voter(each))) for each in self.names)
        state = State(
            now=0.0,
            daemons=tuple(self._adopt(each, 0, 0.0) for each in daemons),
            copies=(Copy("a", (0,)), *(Copy() for _ in self.names[1:])),
            acknowledged=(0,),
            newest_fence=0,
            newest_list=0,
            lost_request=None,
            actions_left=tuple(scenario.actions.values()),
        )
        if scenario.listed:
            state = self._elect(state, "a", self.names, self.names)
            state = self._propose(state, "a", scenario.listed, self.names)
            assert len(self._copy(state, "a").wait_for) == len(scenario.listed) - 1
        if scenario.absent:
            present = "".join(each for each in self.names if each not in scenario.absent)
            state = self._renew(state, "a", present)
        return state

    def _successors(self, state: State) -> Iterator[tuple[str, State]]:
        if self._is_final(state):
            return
        for index, action in enumerate(self.scenario.actions):
            if left := state.actions_left[index]:
                actions_left = with_item(state.actions_left, index, left - 1)
                yield from self._perform(action, state._replace(actions_left=actions_left))

    def _is_final(self, state: State) -> bool:
        """Return whether a loss can no longer appear, which needs a new leader or a new write."""
        left = dict(zip(self.scenario.actions, state.actions_left, strict=True))
        return not (left.get("elect") or left.get("write"))

    def _perform(self, action: Action, state: State) -> Iterator[tuple[str, State]]:
        running = [each for each in self.names if self._daemon(state, each) != OFF]
        if action == "change":
            yield from self._change_voters(state, running)
        elif action == "deliver" and (packet := state.lost_request):
            yield f"{packet} arrives", self._deliver(state._replace(lost_request=None), packet)
        for name in running:
            if action in {"reboot", "wipe"} or (
                action == "restore" and self._may_restore(state, name)
            ):
                yield f"{action} {name}", self._restart(state, name, action)
            elif action == "write" and self._copy(state, name).is_leading:
                yield f"{name} writes", self._write(state, name)
            elif name in self.scenario.replicas:
                yield from self._talk_to_voters(action, state, name)

    def _talk_to_voters(
        self, action: Action, state: State, name: str
    ) -> Iterator[tuple[str, State]]:
        election = self.elections[self._daemon(state, name)]
        voters = "".join(sorted(election.leasing.voter.voters - {name}))
        is_leader = election.role == "leader"
        for reach in subsets(voters):
            if action == "elect":
                for write_reach in [voters] if self._is_final(state) else subsets(voters):
                    step = f"{name} bids, reads from {reach!r} and writes to {write_reach!r}"
                    yield step, self._elect(state, name, reach, write_reach)
            elif action == "renew" and is_leader:
                yield f"{name} renews with {reach!r}", self._renew(state, name, reach)
            elif action == "propose" and is_leader:
                for others in subsets(self.scenario.replicas.replace(name, "")):
                    step = f"{name} proposes {name + others!r} to {reach!r}"
                    yield step, self._propose(state, name, name + others, reach)

    # The program.

    def _write(self, state: State, name: str) -> State:
        """Write on a leader, and acknowledge the write if every awaited copy takes it."""
        leader = self._copy(state, name)
        number = 1 + max(
            each for copy in state.copies for each in (*state.acknowledged, *copy.writes)
        )
        leader = leader._replace(writes=(*leader.writes, number))
        state = self._with_copy(state, name, leader)
        missing = set(leader.wait_for)
        for other, copy in zip(self.names, state.copies, strict=True):
            if copy.id in missing and self._can_follow(copy, leader):
                state = self._with_copy(state, other, Copy(copy.id, leader.writes, leader.followed))
                missing.remove(copy.id)
        if missing or len(leader.wait_for) + 1 < self.scenario.min_copies:
            return state
        return state._replace(acknowledged=(*state.acknowledged, number))

    @staticmethod
    def _can_follow(copy: Copy, leader: Copy) -> bool:
        is_prefix = leader.writes[: len(copy.writes)] == copy.writes
        return (
            bool(copy.id) and is_prefix and not copy.is_leading and copy.followed <= leader.followed
        )

    def _propose(self, state: State, name: str, members: str, reach: str) -> State:
        """Let new members catch up or clone, propose the list once, and then only follow."""
        leader = self._copy(state, name)
        for other in members.replace(name, ""):
            copy = self._copy(state, other)
            if copy.id not in leader.wait_for:
                clone_id = f"{other}{sum(state.actions_left)}"
                copy_id = copy.id if self._can_follow(copy, leader) else clone_id
                state = self._with_copy(state, other, Copy(copy_id, leader.writes, leader.followed))
        proposal = tuple(self._copy(state, each).id for each in members)
        return self._round(self._round(state, name, reach, proposal), name, "")

    def _committed(self, state: State, name: str) -> int:
        leader = self._copy(state, name)
        awaited = [each for each in state.copies if each.id in leader.wait_for]
        is_connected = all(self._can_follow(each, leader) for each in awaited)
        if not leader.is_leading or not is_connected or len(awaited) < len(leader.wait_for):
            return 0
        return min(len(each.writes) for each in (leader, *awaited))

    # The devices.

    def _elect(self, state: State, name: str, reach: str, write_reach: str) -> State:
        state = self._restart(state._replace(now=state.now + 2 * LEASE), name, "elect")
        # The position in a current copy's claim would expose a restored disk.
        seen = name + reach if "restore" in self.scenario.actions else ""
        for _ in range(ROUNDS_MAX):
            state, messages = self._step(state, name, seen=seen)
            election = self.elections[self._daemon(state, name)]
            if election.leadership:
                break
            state = self._send(state, name, messages, write_reach if election.note else reach)
        return state

    def _renew(self, state: State, name: str, reach: str) -> State:
        """Keep the lease for longer than the voters abstain after a boot or a change."""
        for _ in range(2):
            state = self._round(state._replace(now=state.now + 0.55 * LEASE), name, reach)
        return self._round(state, name, "")

    def _round(self, state: State, name: str, reach: str, proposal: tuple | None = None) -> State:
        state, messages = self._step(state, name, proposal)
        return self._send(state, name, messages, reach)

    def _step(
        self, state: State, name: str, proposal: tuple | None = None, seen: str = ""
    ) -> tuple[State, tuple]:
        """Step a device's election, and give its program the answer. ``seen`` limits the claims."""
        replicas = (each for each in self.scenario.replicas if each in (seen or self.names))
        offered = tuple((each, *self._describe(state, each)) for each in replicas)
        inputs = (offered, proposal, self._committed(state, name), state.now)
        number, messages = self._tick(self._daemon(state, name), *inputs)
        state = self._with_daemon(state, name, number)
        election = self.elections[number]
        if election.leadership and election.role == "leader":
            fence = election.leadership.fence
            copy = self._copy(state, name)
            copy = copy._replace(followed=fence, is_leading=True, wait_for=election.wait_for)
            is_new = not self._copy(state, name).is_leading
            state = self._with_copy(state, name, copy)
            state = state._replace(newest_fence=fence) if is_new else state
        return state, messages

    def _describe(self, state: State, name: str) -> tuple[str, int]:
        copy = self._copy(state, name)
        return copy.id, len(copy.writes)

    def _send(self, state: State, name: str, messages: tuple, reach: str) -> State:
        for recipient, message in messages:
            packet = Packet(name, recipient, message)
            if recipient in reach:
                state = self._deliver(state, packet)
            elif "deliver" in self.scenario.actions and isinstance(message, LeaseRequest):
                state = state._replace(lost_request=packet)
        return state

    def _deliver(self, state: State, packet: Packet) -> State:
        before = self._daemon(state, packet.recipient)
        after, replies = self._receive(before, packet.sender, packet.message, state.now)
        state = self._with_daemon(state, packet.recipient, after)
        for _, reply in replies:
            state = self._deliver(state, Packet(packet.recipient, packet.sender, reply))
        return state

    def _may_restore(self, state: State, name: str) -> bool:
        stored = {
            each: self.elections[self._daemon(state, each)].leasing.voter for each in self.names
        }
        newest = in_sync.newest_note(each.copy_notes.get(NAME) for each in stored.values())
        has_last_write = in_sync.list_of(newest).position > state.acknowledged[-1]
        others = self.scenario.lists[state.newest_list].members.replace(name, "")
        is_known = all(stored[each].copy_notes.get(NAME) == newest for each in others)
        return self.scenario.restores_in_gap or (has_last_write and is_known)

    def _restart(self, state: State, name: str, action: Action) -> State:
        """Restart a device's container and, except for ``elect``, the device itself."""
        source = self._first if action == "restore" else state
        number = self._boot(self._daemon(source, name), action, state.now)
        if action != "elect":
            number = self._adopt(number, state.newest_list, state.now)
        copy = self._copy(source, name)._replace(is_leading=False, wait_for=())
        state = self._with_copy(state, name, Copy() if action == "wipe" else copy)
        return self._with_daemon(state, name, number)

    def _change_voters(self, state: State, running: list[str]) -> Iterator[tuple[str, State]]:
        """Sign the next list when `edgectl` would. One device may miss it."""
        current, upcoming = self.scenario.lists[state.newest_list : state.newest_list + 2]
        voters = (self.elections[self._daemon(state, e)].leasing.voter for e in current.members)
        if sum(each.version == current.version for each in voters) < quorum_size(
            len(current.members)
        ):
            return
        state = state._replace(newest_list=state.newest_list + 1)
        for name in upcoming.removed:
            state = self._with_copy(self._with_daemon(state, name, OFF), name, Copy())
        staying = [each for each in running if each not in upcoming.removed]
        for late in ("", *staying):
            after = state
            for name in (each for each in staying if each != late):
                number = self._adopt(self._daemon(state, name), state.newest_list, state.now)
                after = self._with_daemon(after, name, number)
            yield f"the voters become {upcoming.members!r}, unknown to {late!r}", after

    def _daemon(self, state: State, name: str) -> int:
        return state.daemons[self.names.index(name)]

    def _copy(self, state: State, name: str) -> Copy:
        return state.copies[self.names.index(name)]

    def _with_daemon(self, state: State, name: str, number: int) -> State:
        return state._replace(daemons=with_item(state.daemons, self.names.index(name), number))

    def _with_copy(self, state: State, name: str, copy: Copy) -> State:
        return state._replace(copies=with_item(state.copies, self.names.index(name), copy))

    # The real code. As in the failover loop, the voter is saved before any message is sent.

    def _tick_daemon(
        self, number: int, offered: tuple, proposal: tuple | None, committed: int, now: float
    ) -> tuple[int, tuple[OutgoingLeaseMessage, ...]]:
        election = self._load(number)
        leasing = election.leasing
        claims = {
            name: LeaderClaim(has_reported=True, copy=copy, position=position)
            for name, copy, position in offered
        }
        own = claims.pop(election.me)
        local = Local(
            process="running",
            report=ProgramReport(copy=own.copy, position=own.position, in_sync=proposal),
            is_eligible=True,
            is_guarded=True,
            saved_note=leasing.voter.copy_notes.get(NAME),
        )
        bare = election.site
        election.record_position(committed)
        election.step(local, msgspec.structs.replace(bare, claims=claims), now)
        election.site = bare
        for holder in leasing.holders.values():
            holder.start_new_voting_round()
        messages = tuple(leasing.step({}, frozenset(), now))
        return self._number(election), messages

    def _receive_message(
        self, number: int, sender: str, message: LeaseMessage, now: float
    ) -> tuple[int, tuple[OutgoingLeaseMessage, ...]]:
        if number == OFF:
            return OFF, ()
        election = self._load(number)
        replies = tuple(election.leasing.receive(sender, message, now))
        return self._number(election), replies

    def _boot_daemon(self, number: int, action: Action, now: float) -> int:
        election = self._load(number)
        if action == "elect":
            election.end()
            election.leasing.step({}, frozenset(), now)
            return self._number(election)
        old = election.leasing.voter
        voter = Voter(me=old.me)
        if action != "wipe":
            voter.limit = old.limit
            voter.terms.update(old.terms)
            voter.copy_notes.update(old.copy_notes)
        voter.restore_votes(None, None, now)
        return self._number(self._new_election(voter))

    def _adopt_voters(self, number: int, index: int, now: float) -> int:
        version, members, _ = self.scenario.lists[index]
        election = self._load(number)
        document = Voters(fleet="f", site="s", version=version, voters=tuple(members), issued_at=0)
        election.leasing.set_voters(document, now)
        return self._number(election)

    def _new_voter(self, name: str) -> Voter:
        voter = Voter(me=name)
        if name in self.scenario.limited_voters:
            devices = frozenset(self.names)
            voter.limit.record = LimitRecord(limited=devices, agreed=devices, version=1)
        return voter

    def _new_election(self, voter: Voter) -> LeaderElection:
        scenario = self.scenario
        site = Site(
            lease=LEASE,
            min_copies=scenario.min_copies,
            replicas=frozenset(scenario.replicas),
            enrolled=frozenset(self.names),
        )
        voter.set_manifest_lease(LEASE, 0.0)
        return LeaderElection(name=NAME, leasing=LeaseManager(me=voter.me, voter=voter), site=site)

    def _load(self, number: int) -> LeaderElection:
        return pickle.loads(pickle.dumps(self.elections[number]))  # noqa: S301 - a fast copy

    def _number(self, election: LeaderElection) -> int:
        # `pickle` encodes a callback by its name, and refuses a closure with hidden state.
        key = msgspec.msgpack.encode(election, order="deterministic", enc_hook=pickle.dumps)
        if key not in self._numbers:
            self._numbers[key] = len(self.elections)
            self.elections.append(election)
        return self._numbers[key]
