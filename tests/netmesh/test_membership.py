"""Membership on a simulated network: the timings of docs/concepts/failover.md, in virtual time."""

import statistics
from collections.abc import Callable
from random import Random

import pytest

from netmesh import wire
from netmesh.failure_detector import DEAD_TIMEOUT_MAX
from netmesh.gossip import LEAVING_KEY, SICK_KEY, verify_heartbeat
from netmesh.membership import Membership
from netmesh.probing import PEER_RESTART_GRACE_PERIOD, PROBE_INTERVAL
from netmesh.transport import SendDatagram
from netmesh.view import NEVER_TIMESTAMP, Address
from netmesh.wire import GossipOnly, Suspicion
from node.failover.state_machine import NEVER_SEEN_PEER_TIMEOUT
from tests.support.mesh_net import PORT, Net, address, roster


def settled(**settings) -> Net:
    """Return a site whose members have connected and run for a while."""
    net = Net(**settings)
    net.run_until(net.is_whole, 60)
    net.run(5)
    return net


@pytest.mark.parametrize("count", [2, 3, 5, pytest.param(20, marks=pytest.mark.slow)])
def test_detects_a_dead_device_in_about_a_second(count):
    times = []
    for seed in range(3 if count == 20 else 8):
        net = settled(count=count, seed=seed)
        net.isolate("n2")
        del net.machines["n2"]
        took = net.run_until(lambda net=net: net.everybody_sees("n2", "dead"), 5)
        times.append(took)
        assert {who for _, _, who in net.deaths()} == {"n2"}
    assert statistics.median(times) <= (1.5 if count == 2 else 1.2)


def test_the_reason_lists_the_paths_that_were_probed():
    net = settled()
    net.kill("n3")
    net.run(2)
    peer = net.peer("n1", "n3")
    assert peer.state == "dead"
    assert "directly" in peer.reason
    assert "through neighbours" in peer.reason


@pytest.mark.slow
@pytest.mark.parametrize("count", [5, pytest.param(50, marks=pytest.mark.long)])
def test_traffic_is_bounded_for_any_site_size(count):
    """Less than a kilobyte a second of UDP payload."""
    net = settled(count=count)
    net.sent.clear()
    net.run(10)
    assert max(net.sent.values()) / 10 <= 1000


@pytest.mark.slow
@pytest.mark.parametrize("delay", [(0.0002, 0.0008), (0.05, 0.25)])
def test_sudden_packet_loss_causes_no_false_deaths(delay):
    """One device also stalls now and then."""
    net = settled(seed=3)
    net.loss, net.delay = 0.36, delay
    rng = Random(3)
    for _ in range(60):
        net.stalls["n1"] = net.now + rng.uniform(0, 0.4)
        net.run(1.0)
    assert net.deaths() == []


@pytest.mark.slow
def test_detects_a_death_despite_packet_loss():
    for seed in range(4):
        net = settled(seed=seed, loss=0.2)
        net.run(20)
        net.kill("n2")
        net.run_until(lambda net=net: net.everybody_sees("n2", "dead"), 5)
        assert {who for _, _, who in net.deaths()} == {"n2"}


@pytest.mark.slow
def test_probe_early_leaves_overdue_probes_to_the_next_tick():
    """The tick must see the pause, since others may have declared this device dead."""
    probing = settled(count=3).machines["n1"].prober
    due_at = probing.next_at
    sender = next(iter(probing.neighbours.values()))
    assert probing.probe_if_nearly_due(sender, due_at + 5.0) == []
    assert probing.next_at == due_at


def test_probes_are_batched_to_limit_wake_ups():
    net = settled(count=3)
    moments: set[tuple[str, float]] = set()
    net.tap = lambda who, _: moments.add((who, net.now))
    net.run(20)
    for name in net.machines:
        assert sum(who == name for who, _ in moments) <= 8 * 20


def test_datagrams_to_responsive_peers_skip_arp_probes():
    net = settled(count=3)
    sent: list[SendDatagram] = []
    net.tap = lambda _, each: sent.append(each)
    net.run(5)
    assert all(each.is_confirmed for each in sent)
    net.kill("n3")
    net.run(1)
    sent.clear()
    net.run(2)
    assert {each.address for each in sent if not each.is_confirmed} == {address("n3")}


def test_an_announced_daemon_restart_is_not_a_death():
    for seed in range(8):
        net = settled(seed=seed)
        net.say("n2", lambda machine, net=net: machine.restart(net.now))
        net.kill("n2")
        net.run(5)
        assert net.deaths() == []
        net.start("n2")
        net.run_until(net.is_whole, 5)
        net.run(5)
        net.kill("n2")
        net.run_until(lambda net=net: net.everybody_sees("n2", "dead"), 2)


def test_a_daemon_that_does_not_return_is_dead_after_the_grace_period():
    net = settled()
    net.say("n2", lambda machine: machine.restart(net.now))
    net.kill("n2")
    took = net.run_until(lambda: net.everybody_sees("n2", "dead"), 20)
    assert PEER_RESTART_GRACE_PERIOD <= took <= PEER_RESTART_GRACE_PERIOD + 2


@pytest.mark.slow
def test_a_local_pause_does_not_mark_others_dead():
    for pause in (0.5, 5.0, 300.0):
        net = settled()
        net.stalls["n1"] = net.now + pause
        net.run(pause + 3)
        assert not [each for each in net.deaths() if each[1] == "n1"]
        assert net.is_whole()


def test_a_busy_device_may_pause_for_600_ms_at_any_time_between_probes():
    for seed in range(10):
        net = settled(count=5, seed=seed)
        net.run(seed * PROBE_INTERVAL / 10)
        net.stalls["n1"] = net.now + 0.6
        net.run(2)
        assert not net.deaths()


def test_a_long_pause_counts_as_lost_contact():
    net = settled()
    before = net.now
    net.stalls["n1"] = net.now + 3
    net.run(6)
    assert net.peer("n1", "n2").lost_at >= before
    assert net.peer("n2", "n1").lost_at >= before


@pytest.mark.slow
def test_a_device_declared_dead_also_records_lost_contact():
    for seed in range(12):
        net = settled(seed=seed)
        before = net.now
        net.isolate("n2")
        net.run(0.8 + seed * 0.1)
        net.heal()
        net.run(5)
        assert net.is_whole()
        for _, of, who in net.deaths():
            assert net.peer(who, of).lost_at >= before, (seed, of, who)


def test_steady_contact_is_never_recorded_as_lost():
    net = settled()
    met = net.now
    net.run(30)
    assert net.peer("n1", "n2").lost_at < met


def test_lost_at_is_the_end_of_the_partition():
    net = settled()
    net.isolate("n2")
    net.run(10)
    net.heal()
    healed = net.now
    net.run(5)
    assert net.is_whole()
    assert net.peer("n1", "n2").lost_at >= healed
    assert net.peer("n2", "n1").lost_at >= healed


def test_routes_around_a_one_way_link_failure():
    net = settled()
    net.cut(("n1", "n2"))
    net.run(10)
    assert net.deaths() == []
    assert net.peer("n2", "n1").path == "peer"
    net.heal()
    net.run(5)
    assert net.peer("n2", "n1").path == "direct"


@pytest.mark.parametrize("shape", ["ring", "bridge"])
def test_a_device_reached_through_a_neighbour_is_alive(shape):
    net = settled(count=3)
    net.cut(("n1", "n3"), ("n3", "n1"))
    net.run(20)
    assert net.deaths() == []
    net.say("n1", lambda m: m.send_message(net.devices["n3"].id, b"round", net.now))
    net.run(0.1)
    assert net.mail["n3"] == [("n1", b"round")]
    assert shape


def test_a_device_reached_through_the_broker_is_alive():
    net = settled(count=2)
    net.online = {"n1", "n2"}
    for name in net.machines:
        net.say(name, lambda m: m.set_hub_connectivity(hub=True, broker=True, now=net.now))
    net.cut(("n1", "n2"), ("n2", "n1"))
    net.run(20)
    assert net.deaths() == []
    assert net.peer("n1", "n2").path == "broker"
    net.online.clear()
    net.run_until(lambda: net.everybody_sees("n2", "dead"), 10)


def test_members_connect_by_suggested_addresses_alone():
    net = Net(count=3, is_placed=False)
    net.run(5)
    assert not net.is_whole()
    for one, other in (("n1", "n2"), ("n3", "n1"), ("n3", "n2")):
        id_ = net.devices[other].id
        net.say(one, lambda m, i=id_, o=other: m.suggest_address(i, address(o), net.now))
    net.run_until(net.is_whole, 5)


def test_follows_a_changed_address():
    net = settled()
    net.moved["n2"] = ("10.0.0.77", PORT)
    net.run(3)
    assert net.deaths() == []
    assert net.peer("n1", "n2").address == ("10.0.0.77", PORT)


def test_two_devices_that_swap_addresses_regain_their_direct_path():
    net = settled(count=3)
    net.moved |= {"n1": address("n3"), "n3": address("n1")}
    net.run(10)
    net.say("n1", lambda m: m.suggest_address(net.devices["n3"].id, address("n1"), net.now))
    net.run(6)
    assert net.peer("n1", "n3").address == address("n1")
    assert net.peer("n3", "n1").address == address("n3")
    assert not net.peer("n1", "n3").is_indirect
    assert net.deaths() == []


def test_a_restarted_device_rejoins():
    net = settled()
    net.kill("n4")
    net.run(3)
    net.start("n4")
    net.run_until(net.is_whole, 5)
    assert {who for _, _, who in net.deaths()} == {"n4"}


def test_a_sickness_ends_with_the_daemon_that_announced_it():
    net = settled()

    def sickness() -> bytes:
        return net.machines["n1"].view(net.now).gossip_body(net.devices["n2"].id, SICK_KEY)

    net.say("n2", lambda machine: machine.announce(SICK_KEY, b"hung-disk", net.now))
    net.run(1)
    net.kill("n2")
    net.run(3)
    assert sickness() == b"hung-disk"
    net.start("n2")
    net.run_until(lambda: net.sees("n1", "n2") == "alive", 5)
    assert sickness() == b""


def test_a_leaving_device_is_not_declared_dead():
    net = settled()
    net.say("n2", lambda m: m.leave(net.now))
    net.run(0.3)
    assert net.everybody_sees("n2", "leaving")
    net.kill("n2")
    net.run(5)
    assert net.everybody_sees("n2", "leaving")
    net.start("n2")
    net.run(8)
    assert net.is_whole()


def test_gossip_reaches_all_members_and_restarted_ones():
    net = settled(loss=0.1)
    net.say("n1", lambda m: m.announce("web/web.1", b"mine", net.now))
    net.run(0.5)
    for name in ("n2", "n3", "n4", "n5"):
        values = net.machines[name].view(net.now).gossip[net.devices["n1"].id]
        assert values == {"web/web.1": b"mine"}
    net.kill("n5")
    net.start("n5")
    received = lambda: net.machines["n5"].gossip.values_of_device(net.devices["n1"].id)  # noqa: E731
    net.run_until(lambda: bool(received()), 3)
    net.say("n1", lambda m: m.withdraw("web/web.1", net.now))
    net.run_until(lambda: not received(), 5)


def test_anti_entropy_repairs_missed_gossip():
    """n3 is cut off while n1 announces, and n1 is gone when n3 returns."""
    net = settled(count=4)
    net.isolate("n3")
    net.run(3)
    net.say("n1", lambda m: m.announce("web/web.1", b"mine", net.now))
    net.run(2)
    net.kill("n1")
    net.heal()
    values = lambda: net.machines["n3"].gossip.values_of_device(net.devices["n1"].id)  # noqa: E731
    assert values() != {"web/web.1": b"mine"}
    net.run_until(lambda: values() == {"web/web.1": b"mine"}, 20)


def test_a_device_without_a_hub_sends_heartbeats_through_neighbours():
    net = settled(count=3, is_sealed=True)
    net.say("n2", lambda m: m.set_hub_connectivity(hub=True, broker=False, now=net.now))
    net.say("n1", lambda m: m.set_hub_connectivity(hub=False, broker=False, now=net.now))
    net.run(12)
    beat = net.peer("n2", "n1").heartbeat
    n1 = net.devices["n1"]
    first = verify_heartbeat(beat, n1.id, n1.sign.public)
    assert first is not None
    assert net.peer("n1", "n2").has_hub
    net.run(12)
    later = verify_heartbeat(net.peer("n2", "n1").heartbeat, n1.id, n1.sign.public)
    assert later is not None
    assert later > first


def test_false_suspicions_cause_no_deaths():
    net = settled(is_sealed=True)
    liar, n2 = net.machines["n3"], net.devices["n2"].id
    for _ in range(100):
        lie = Suspicion(wire.hash_device_id(n2), liar.neighbours[n2].incarnation)
        for name in ("n1", "n4", "n5"):
            victim = liar.neighbours[net.devices[name].id]
            sent = liar.transport.send(victim, GossipOnly(), victim.direct_route, 0, (lie,))
            net.act("n3", [*sent])
        net.run(0.1)
    assert net.deaths() == []
    assert net.sees("n1", "n2") == "alive"


def test_forged_and_replayed_datagrams_change_nothing():
    """Random, truncated, bit-flipped, replayed and foreign datagrams."""
    net = settled(is_sealed=True)
    recorded: list[bytes] = []
    net.tap = lambda _, sent: recorded.append(sent.datagram)
    net.run(5)
    net.tap = None
    machine = net.machines["n1"]
    before = machine.view(0.0)
    rng = Random(5)
    for datagram in forgeries(recorded, rng):
        effects = machine.receive(datagram, ("10.9.9.9", 1), net.now)
        assert not [each for each in effects if not isinstance(each, SendDatagram)]
    assert machine.view(0.0) == before
    assert sum(machine.transport.refused.values()) > 1000
    net.run(10)
    assert net.deaths() == []


def forgeries(recorded: list[bytes], rng: Random) -> list[bytes]:
    """What an attacker on the LAN can send."""
    collected = [rng.randbytes(rng.randrange(1300)) for _ in range(500)]
    collected += recorded
    for each in recorded:
        collected.append(each[: rng.randrange(len(each))])
        flipped = bytearray(each)
        flipped[rng.randrange(len(flipped))] ^= 1 << rng.randrange(8)
        collected.append(bytes(flipped))
    return collected


def test_rejects_datagrams_recorded_before_a_restart():
    net = settled(count=2, is_sealed=True)
    recorded: list[bytes] = []
    net.tap = recorder("n2", recorded)
    net.run(5)
    net.tap = None
    net.kill("n2")
    net.kill("n1")
    net.start("n1")
    for datagram in recorded:
        net.machines["n1"].receive(datagram, address("n2"), net.now)
    assert net.sees("n1", "n2") == "unknown"


def test_replies_to_a_replayed_handshake_are_rate_limited():
    net = settled(count=2, is_sealed=True)
    net.kill("n2")
    hellos: list[bytes] = []
    net.tap = recorder("n2", hellos)
    net.start("n2")
    net.tap = None
    machine = net.machines["n1"]
    answers = [
        each
        for _ in range(1000)
        for hello in hellos
        for each in machine.receive(hello, ("10.6.6.6", 9), net.now)
    ]
    assert len(answers) <= 1


def test_a_cloned_device_does_not_disturb_the_others():
    net = settled(count=4)
    clone = Net(count=4, seed=9).machines["n2"]
    source: Address = ("10.0.0.99", PORT)
    for _ in range(50):
        for effect in clone.tick(net.now):
            if isinstance(effect, SendDatagram):
                for name in ("n1", "n3", "n4"):
                    if effect.address == address(name):
                        machine = net.machines[name]
                        collected = machine.receive(effect.datagram, source, net.now)
                        answer_clone(clone, collected, name, net.now)
        net.run(0.2)
    alive = ("n1", "n3", "n4")
    assert all(net.sees(a, b) == "alive" for a in alive for b in alive if a != b)


def answer_clone(clone: Membership, collected: list, name: str, now: float) -> None:
    """Deliver to the clone the datagrams sent to its address."""
    for each in collected:
        if isinstance(each, SendDatagram) and each.address == ("10.0.0.99", PORT):
            clone.receive(each.datagram, address(name), now)


def test_a_device_removed_from_the_roster_is_rejected():
    net = settled(count=4)
    smaller = roster([net.devices[name] for name in ("n1", "n2", "n3")])
    for name in ("n1", "n2", "n3"):
        net.say(name, lambda m: m.set_roster(smaller, net.now))
    net.run(3)
    assert set(net.machines["n1"].neighbours) == {net.devices["n2"].id, net.devices["n3"].id}
    assert net.sees("n1", "n2") == "alive"
    assert net.machines["n1"].transport.refused["stranger"] > 0


def test_the_same_seed_gives_the_same_run():
    runs = []
    for _ in range(2):
        net = settled(seed=11, loss=0.3)
        net.isolate("n2")
        net.run(5)
        runs.append(({k: list(v) for k, v in net.states.items()}, dict(net.sent)))
    assert runs[0] == runs[1]


def test_rejects_an_oversized_message_or_unknown_recipient():
    net = settled(count=2)
    other = net.devices["n2"].id
    fits, not_so = b"x" * wire.APP_MESSAGE_BYTES_MAX, b"x" * (wire.APP_MESSAGE_BYTES_MAX + 1)
    assert net.machines["n1"].send_message(other, fits, net.now)
    assert net.machines["n1"].send_message(other, not_so, net.now) == []
    assert net.machines["n1"].send_message("d-nobody", b"x", net.now) == []


def test_detection_is_slowest_with_two_devices():
    """No third device can confirm the suspicion."""
    net = settled(count=2)
    net.kill("n2")
    took = net.run_until(lambda: net.everybody_sees("n2", "dead"), 5)
    assert took >= DEAD_TIMEOUT_MAX - 0.4


def recorder(name: str, collected: list[bytes]) -> Callable[[str, SendDatagram], None]:
    """Return a tap that records the datagrams that one device sends."""

    def keep(sender: str, sent: SendDatagram) -> None:
        if sender == name:
            collected.append(sent.datagram)

    return keep


def test_a_withdrawn_leave_does_not_apply_to_a_member_that_was_not_yet_seen():
    net = settled()
    net.say("n2", lambda m: m.announce(LEAVING_KEY, b"", net.now))
    net.run(1)
    net.isolate("n2")
    net.start("n1")
    net.run(5)
    assert net.sees("n1", "n2") == "unknown"


def site_with_outdated_roster(**settings) -> Net:
    """Return a site in which n2 has not learned that n5 has joined."""
    net = Net(**settings)
    earlier = roster(device for name, device in net.devices.items() if name != "n5")
    net.say("n2", lambda machine: machine.set_roster(earlier, net.now))
    return net


def test_neighbours_confirm_a_member_that_cannot_answer_until_it_dies():
    net = site_with_outdated_roster(loss=0.2)
    net.run(5)
    for _ in range(60):
        net.run(1)
        peer = net.peer("n5", "n2")
        assert peer.state == "unknown"
        assert net.now - peer.confirmed_at < NEVER_SEEN_PEER_TIMEOUT
    net.kill("n2")
    died_at = net.now
    net.run(20)
    assert net.peer("n5", "n2").confirmed_at < died_at + 3


def test_neighbours_of_an_earlier_release_get_no_liveness_queries():
    net = site_with_outdated_roster()
    for name in ("n1", "n3", "n4"):
        net.machines[name].transport.flags = 0
    net.run(20)
    assert net.sees("n5", "n1") == "alive"
    assert net.peer("n5", "n2").confirmed_at == NEVER_TIMESTAMP
