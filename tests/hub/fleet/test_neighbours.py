from collections.abc import Mapping
from random import Random

import pytest

from edge import sealing
from edge.documents import Report
from edge.model import Neighbour
from edge.names import NodeName
from hub.fleet import devices, neighbours
from hub.fleet.devices import DeviceSignals, Presence
from hub.fleet.neighbours import HEARTBEAT_MAX_AGE, Connectivity, ForwardedHeartbeat
from netmesh import wire
from netmesh.cipher import PairCipher
from netmesh.gossip import HEARTBEAT_KEY, GossipStore
from tests.support import builders
from tests.support.builders import NOW, Device, enrolled, ledger_of, signed
from tests.support.fleets import heard

N1, N2, N3, N4 = DEVICES = tuple(Device(f"n{number}") for number in (1, 2, 3, 4))
BY_NAME = {each.name: each for each in DEVICES}
FRESH = ForwardedHeartbeat(sequence=2, text="", at=NOW - 5)
Words = Mapping[str, Mapping[str, str]]


def links(
    words: Words,
    *envelopes: bytes,
    silent: tuple[str, ...] = (),
    beats: Mapping[str, ForwardedHeartbeat] | None = None,
    spoke_at: Mapping[str, float] | None = None,
) -> Mapping[NodeName, Connectivity]:
    """How devices are connected; ``words`` are who → about whom → state.

    Who says nothing of another says that it is alive. All spoke NOW, unless told
    otherwise.
    """
    spoke = spoke_at or {}
    ledger = ledger_of((*enrolled(*DEVICES), *envelopes))
    signals = DeviceSignals(
        reports={
            each.id: heard(
                each, at=spoke.get(each.name, NOW), neighbours=_said(each, words.get(each.name, {}))
            )
            for each in DEVICES
        },
        presence={BY_NAME[name].id: Presence(is_online=False, at=NOW) for name in silent},
    )
    standings = devices.device_statuses(ledger, signals, NOW)
    return neighbours.connectivity(standings, beats or {}, NOW)


def _said(by: Device, words: Mapping[str, str]) -> tuple[Neighbour, ...]:
    return tuple(
        Neighbour(
            device=each.id,
            name=each.name,
            state=words.get(each.name, "alive"),
            reason="silent on every path" if words.get(each.name) == "dead" else "",
        )
        for each in DEVICES
        if each is not by
    )


def words_of(found: Mapping[NodeName, Connectivity]) -> list[str]:
    """The words alone, by name."""
    return [link.state for _, link in sorted(found.items())]


def test_a_site_in_one_piece_is_heard() -> None:
    """There is nothing to say."""
    found = links({})
    assert set(found.values()) == {Connectivity(state="heard")}


def test_a_silent_device_that_neighbours_call_dead_is_dead() -> None:
    """Who says so, and why."""
    everyone = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    found = links(everyone, silent=("n1",))
    assert words_of(found) == ["dead", "heard", "heard", "heard"]
    assert found[NodeName("n1")].reason == "dead according to n2, n3 and n4 (silent on every path)"


def test_one_that_says_otherwise_is_enough_not_to_be_dead() -> None:
    """It is reached by somebody."""
    found = links({"n2": {"n1": "dead"}, "n3": {"n1": "dead"}}, silent=("n1",))
    assert found[NodeName("n1")].state == "cut from hub"
    assert found[NodeName("n1")].reason == "alive according to n4, but it cannot reach the hub"


def test_a_silent_device_with_signs_of_life_is_relayed() -> None:
    """Its neighbours pass them on."""
    found = links({}, silent=("n1",), beats={N1.id: FRESH})
    assert found[NodeName("n1")].state == "relayed"
    assert found[NodeName("n1")].reason == "n2, n3 and n4 forwarded its heartbeat"


def test_signs_of_life_grow_old() -> None:
    """Then only words are left."""
    old = ForwardedHeartbeat(sequence=2, text="", at=NOW - 60)
    assert links({}, silent=("n1",), beats={N1.id: old})[NodeName("n1")].state == "cut from hub"


def test_a_device_that_said_goodbye_is_leaving() -> None:
    """While it hands over, and after it went."""
    everyone = {name: {"n1": "leaving"} for name in ("n2", "n3", "n4")}
    assert words_of(links(everyone)) == ["leaving", "heard", "heard", "heard"]
    assert links(everyone, silent=("n1",))[NodeName("n1")].state == "leaving"


def test_nobodys_word_is_offline() -> None:
    """A whole site without an uplink, or a device without neighbours."""
    silent = tuple(BY_NAME)
    assert set(links({}, silent=silent).values()) == {Connectivity(state="offline")}
    unknown = {name: {"n1": "unknown"} for name in ("n2", "n3", "n4")}
    assert links(unknown, silent=("n1",))[NodeName("n1")].state == "offline"


@pytest.mark.parametrize("state", ["dead", "suspect"])
def test_a_device_the_others_cannot_reach_is_partitioned(state: str) -> None:
    """The hub hears it; the larger part is taken for the site."""
    apart = {name: {"n1": state} for name in ("n2", "n3", "n4")}
    found = links({**apart, "n1": dict.fromkeys(("n2", "n3", "n4"), state)})
    assert words_of(found) == ["partitioned", "heard", "heard", "heard"]
    assert found[NodeName("n1")].reason.startswith("n2, n3 and n4 cannot reach it, but the hub can")


EARLIER = {"n1": NOW - 3}


def test_a_device_without_power_is_dead_before_the_broker_gives_it_up() -> None:
    """Its connection stands for a while: nothing came since its neighbours lost it."""
    everyone = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    found = links(everyone, spoke_at=EARLIER)
    assert words_of(found) == ["dead", "heard", "heard", "heard"]
    assert found[NodeName("n1")].reason.startswith("dead according to n2, n3 and n4")


def test_a_device_that_lost_the_others_too_is_alive_and_partitioned() -> None:
    """It said so, a moment before they did."""
    apart = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    mutual = {**apart, "n1": dict.fromkeys(("n2", "n3", "n4"), "dead")}
    found = links(mutual, spoke_at=EARLIER)
    assert words_of(found) == ["partitioned", "heard", "heard", "heard"]


def test_a_device_that_spoke_since_it_was_lost_is_heard() -> None:
    """After a reboot its neighbours need a moment to believe it."""
    everyone = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    earlier = dict.fromkeys(("n2", "n3", "n4"), NOW - 3)
    found = links(everyone, spoke_at=earlier)
    assert words_of(found) == ["partitioned", "heard", "heard", "heard"]


def test_a_liar_buries_nobody() -> None:
    """Most of the others would have to say the same."""
    lies = {"n2": dict.fromkeys(("n1", "n3", "n4"), "dead")}
    earlier = dict.fromkeys(("n1", "n3", "n4"), NOW - 3)
    assert "dead" not in words_of(links(lies, spoke_at=earlier))


def test_what_a_lost_device_said_last_does_not_count() -> None:
    """Suspicions end, but not its own any more."""
    everyone = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    found = links({**everyone, "n1": {"n2": "suspect"}}, spoke_at=EARLIER)
    assert words_of(found) == ["dead", "heard", "heard", "heard"]


def test_one_alone_that_reaches_nobody_is_partitioned_though_none_says_so() -> None:
    """A line that carries in one direction only."""
    found = links({"n1": dict.fromkeys(("n2", "n3", "n4"), "dead")})
    assert words_of(found) == ["partitioned", "heard", "heard", "heard"]
    assert found[NodeName("n1")].reason == "it cannot reach n2, n3 and n4, but the hub can"


def test_of_equal_parts_none_is_the_site() -> None:
    """Two and two that do not reach each other."""
    left = {name: {"n3": "dead", "n4": "dead"} for name in ("n1", "n2")}
    assert words_of(links(left)) == ["partitioned"] * 4


def test_one_bad_line_makes_no_parts() -> None:
    """They reach each other by others."""
    found = links({"n1": {"n2": "suspect"}, "n2": {"n1": "suspect"}})
    assert set(found.values()) == {Connectivity(state="heard")}


def test_words_of_another_site_do_not_count() -> None:
    """Neither do those of a revoked device, or of one that is silent itself."""
    liars = {name: {"n1": "dead"} for name in ("n2", "n3", "n4")}
    away = signed(builders.node(N2, site="away"))
    gone = signed(builders.revocation(devices=(N3.id,)))
    found = links(liars, away, gone, silent=("n4",))
    assert found[NodeName("n1")].state == "heard"
    assert "n3" not in found


N1, N2 = Device("n1"), Device("n2")
LEDGER = ledger_of(enrolled(N1, N2))


def signs_of(device: Device, count: int, *, by: Device | None = None) -> list[str]:
    """The first signs of life of a device, as neighbours pass them on."""
    signer = by or device
    own = GossipStore(
        me=device.id, cipher=PairCipher(signer.mesh, signer.sign), sequence=Random(1).randrange(100)
    )
    rumours = (own.announce(HEARTBEAT_KEY, b"1") for _ in range(count))
    return [sealing.to_text(wire.encode_entry(each)) for each in rumours]


def passing_on(beat: str, of: Device = N2) -> Report:
    """A report of n1 with a sign of life of another."""
    said = Neighbour(device=of.id, name=of.name, state="alive", beat=beat)
    return builders.report(N1, neighbours=(said,))


def beats_after(
    *steps: tuple[str, float], ledger: object = LEDGER
) -> dict[str, ForwardedHeartbeat]:
    """What the hub knows after reports at these times."""
    known: dict[str, ForwardedHeartbeat] = {}
    for beat, at in steps:
        known |= neighbours.new_heartbeats(known, ledger, passing_on(beat), at)
    return known


def test_the_first_sign_of_life_proves_nothing_yet() -> None:
    """It may be a year old."""
    (first,) = signs_of(N2, 1)
    known = beats_after((first, NOW))
    assert not neighbours.is_fresh(known[N2.id], NOW)


def test_a_number_that_rose_proves_life_for_a_moment() -> None:
    """Nobody else can make the next one."""
    first, second = signs_of(N2, 2)
    known = beats_after((first, NOW), (second, NOW + 15))[N2.id]
    assert neighbours.is_fresh(known, NOW + 15 + HEARTBEAT_MAX_AGE)
    assert not neighbours.is_fresh(known, NOW + 16 + HEARTBEAT_MAX_AGE)


def test_an_old_sign_said_again_proves_nothing() -> None:
    """Neither the same one nor the one before."""
    first, second = signs_of(N2, 2)
    before = beats_after((first, NOW), (second, NOW + 15))
    for again in (first, second):
        assert neighbours.new_heartbeats(before, LEDGER, passing_on(again), NOW + 90) == {}


def test_what_the_broker_kept_does_not_make_it_fresh() -> None:
    """Nobody knows when it was said."""
    first, second = signs_of(N2, 2)
    assert beats_after((first, NOW), (second, 0.0))[N2.id].at == 0.0


def test_only_the_device_itself_can_say_that_it_lives() -> None:
    """A neighbour that invents one is not believed; neither is one of a stranger."""
    (forged,) = signs_of(N2, 1, by=N1)
    (others,) = signs_of(N1, 1)
    assert beats_after((forged, NOW), (others, NOW), ("x", NOW), ("é", NOW)) == {}
    (strange,) = signs_of(Device("n9"), 1)
    told = passing_on(strange, Device("n9"))
    assert neighbours.new_heartbeats({}, LEDGER, told, NOW) == {}


def test_a_revoked_device_has_no_signs_of_life() -> None:
    """It is no part of the fleet."""
    gone = signed(builders.revocation(devices=(N2.id,)))
    ledger = ledger_of((*enrolled(N1, N2), gone))
    assert beats_after((signs_of(N2, 1)[0], NOW), ledger=ledger) == {}


def test_nothing_is_fresh_of_whom_nothing_was_heard() -> None:
    """Most devices speak for themselves."""
    assert not neighbours.is_fresh(None, NOW)
