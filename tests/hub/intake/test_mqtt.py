from collections import Counter

import msgspec
import pytest

from edge import placement
from edge.documents import schemas
from edge.model import Held, Neighbour
from edge.mqtt.events import MqttMessage
from edge.names import NodeName, Slot
from edge.trust import Accepted, judge
from hub.fleet.devices import Presence
from hub.intake import mqtt
from hub.intake.mqtt import MAX_STALE_REPORTS, NO_EFFECTS, MessageEffects, MessageHandler
from hub.placement.assignments import SlotOwner
from hub.store.state import HubState
from tests.hub.fleet.test_neighbours import signs_of
from tests.support import builders, staged
from tests.support.builders import HUB, NOW, Device, empty_ledger, enrolled, signed

N1, N2 = Device("n1"), Device("n2")


class Ear:
    """A hub's ear, its memory and the clock on the wall."""

    def __init__(self) -> None:
        self.counters: Counter[str] = Counter()
        self.hearing = MessageHandler(counters=self.counters)
        self.state = HubState(hub=HUB.public, ledger=empty_ledger())
        self.now = NOW
        for each in enrolled(N1, N2):
            self.add_document(each)

    def add_document(self, data: bytes) -> None:
        verdict = judge(data, self.state.ledger, self.now)
        assert isinstance(verdict, Accepted)
        self.state.add_document(verdict)

    def add_report(self, leaf: str, payload: bytes, *, retain: bool = False) -> MessageEffects:
        topic = f"edge/v1/shop/nodes/{leaf}"
        message = MqttMessage(topic=topic, payload=payload, retain=retain)
        return self.hearing.receive(self.state, message, self.now)

    def report(self, seq: int = 1, *, retain: bool = False, **changes) -> MessageEffects:
        data = signed(builders.report(N1, seq, **changes))
        return self.add_report("n1/report", data, retain=retain)


@pytest.fixture
def ear() -> Ear:
    """An ear that knows n1 and n2."""
    return Ear()


def test_a_first_report_is_stored_published_and_decided_by(ear: Ear) -> None:
    """What the device is, is new."""
    effects = ear.report()
    assert (effects.node, effects.reported) == ("n1", N1.id)
    assert effects.needs_decision
    assert effects.is_change
    assert ear.state.reports[N1.id].received_at == NOW


def test_a_report_that_says_nothing_new_of_the_device_decides_nothing(ear: Ear) -> None:
    """A thousand of them a minute must not place a fleet anew."""
    ear.report(1)
    assert not ear.report(2).needs_decision
    assert ear.report(3, facts=builders.facts(cpus=1)).needs_decision


def test_all_are_told_how_to_report_when_one_reads_less_or_more(ear: Ear) -> None:
    """Nobody while reports say the same as before."""
    new = schemas.encode_capabilities(schemas.newest_schema())
    assert ear.report(1).needs_fleet_publish
    assert not ear.report(2).needs_fleet_publish
    assert ear.report(3, schemas=new).needs_fleet_publish
    assert not ear.report(4, schemas=new).needs_fleet_publish


def test_while_a_node_hands_over_every_report_may_end_it(ear: Ear) -> None:
    """The new holder is healthy now, perhaps."""
    ear.report(1)
    ear.state.is_handing_over = True
    assert ear.report(2).needs_decision


def test_who_comes_back_may_take_what_found_no_place(ear: Ear) -> None:
    """Otherwise it changes nothing."""
    ear.report(1)
    ear.add_report("n1/status", b'{"state":"offline"}')
    ear.state.placement = placement.assign([builders.deployment()], [], {})
    assert ear.add_report("n1/status", b'{"state":"online"}').needs_decision
    assert not ear.add_report("n1/status", b'{"state":"online"}').needs_decision


def test_a_report_is_the_word_of_its_own_topic(ear: Ear) -> None:
    """The broker lets nobody write there but that device."""
    data = signed(builders.report(N2))
    assert ear.add_report("n1/report", data) == NO_EFFECTS
    assert ear.counters == {"report: wrong-topic": 1}
    assert ear.state.reports == {}


def test_another_document_on_a_report_topic_changes_nothing(ear: Ear) -> None:
    """However well it is signed."""
    ear.add_report("n1/report", signed(builders.deployment()))
    assert ear.counters == {"report: wrong-topic": 1}
    assert ear.state.ledger.deployments == {}


def test_a_forged_report_is_counted(ear: Ear) -> None:
    """Under the name of the refusal."""
    forged = signed(builders.report(N1), builders.STRANGER)
    assert ear.add_report("n1/report", forged) == NO_EFFECTS
    assert ear.counters == {"report: not-authorised": 1}


def test_what_the_broker_kept_does_not_make_a_device_present(ear: Ear) -> None:
    """It was said at an unknown time."""
    ear.report(retain=True)
    assert ear.state.presence == {}
    ear.report(retain=False)
    assert ear.state.presence[N1.id] == Presence(is_online=True, at=NOW)


def test_a_last_will_is_a_hint(ear: Ear) -> None:
    """It shows at once, and a live report takes it back."""
    assert ear.add_report("n1/status", b'{"state":"offline"}').is_change
    assert not ear.state.presence[N1.id].is_online
    ear.report()
    assert ear.state.presence[N1.id].is_online


def test_a_newer_device_may_say_more_in_its_status(ear: Ear) -> None:
    """What is known of it counts."""
    assert ear.add_report("n1/status", b'{"state":"offline","later":[1]}').is_change
    assert not ear.state.presence[N1.id].is_online


def test_a_device_says_that_it_has_just_connected(ear: Ear) -> None:
    """Each time, also where nobody noticed that it was away."""
    for _ in range(2):
        assert ear.add_report("n1/status", b'{"state":"online"}').connected == "n1"


def test_a_kept_online_says_nothing_of_now(ear: Ear) -> None:
    """The device may be gone since."""
    kept = ear.add_report("n1/status", b'{"state":"online"}', retain=True)
    assert kept == NO_EFFECTS
    assert ear.state.presence == {}


@pytest.mark.parametrize("payload", [b"{", b'{"state":"else"}', b" " * 300, b"\xff"])
def test_a_status_that_cannot_be_read_is_counted(ear: Ear, payload: bytes) -> None:
    """Nothing else happens."""
    assert ear.add_report("n1/status", payload) == NO_EFFECTS
    assert ear.counters == {"status: malformed": 1}


def test_a_restored_disk_is_told_where_to_go_on(ear: Ear) -> None:
    """Once; its reports are believed again as soon as it does."""
    ear.report(9, boot=4)
    first = ear.report(3, boot=2, instance="i-2")
    assert (first.node, [each.kind for each in first.events]) == ("n1", ["restored"])
    assert ear.state.recovery.boot_counters == {N1.id: 4}
    assert ear.report(4, boot=2, instance="i-2") == NO_EFFECTS
    ear.report(5, boot=5, instance="i-2")
    assert ear.state.reports[N1.id].report.boot == 5
    assert (ear.state.recovery.boot_counters, ear.state.alarms) == ({}, {})


def test_a_restored_disk_that_hears_nothing_raises_an_alarm(ear: Ear) -> None:
    """Its `edge-node` is too old; the alarm ends when it is believed again."""
    ear.report(9, boot=4)
    said = [ear.report(n, boot=2, instance="i-2") for n in range(1, 3 + MAX_STALE_REPORTS)]
    assert [e.kind for each in said for e in each.events] == ["restored", "alarm"]
    assert "upgrade its edge-node" in ear.state.alarms[N1.id]
    ear.report(1, boot=5, instance="i-3")
    assert ear.state.alarms == {}


def test_the_same_key_on_two_machines_raises_one_alarm(ear: Ear) -> None:
    """Of an old disk or not: whoever is overtaken goes on counting."""
    ear.report(9)
    ear.report(3, instance="i-2")  # is told to go on behind
    ear.report(3, boot=2, instance="i-2")
    (event,) = ear.report(10).events
    assert (event.kind, event.subject) == ("alarm", "n1")
    assert "two machines" in ear.state.alarms[N1.id]
    assert ear.report(11) == NO_EFFECTS


def test_a_device_that_counts_on_beside_its_copy_raises_an_alarm(ear: Ear) -> None:
    """The copy started later, so it is the true one that is overtaken."""
    ear.report(9)
    ear.report(1, boot=2, instance="i-2")
    (event,) = ear.report(10).events
    assert event.kind == "alarm"


def test_an_old_report_of_a_start_that_was_seen_is_no_alarm(ear: Ear) -> None:
    """A broker that was restored says again what it had."""
    ear.report(9)
    ear.report(1, boot=2, instance="i-2")
    assert ear.report(3, retain=True) == NO_EFFECTS


def test_a_hub_that_lost_documents_says_so_once(ear: Ear) -> None:
    """A restored backup shows."""
    lost = Held(stream="deployment/gone", version=4, digest=builders.INDEX)
    first = ear.report(1, held=(lost,))
    again = ear.report(2, held=(lost,))
    assert [each.kind for each in first.events] == ["behind"]
    assert "deployment/gone" in first.events[0].text
    assert again.events == ()
    assert ear.report(3).events == ()


def test_a_device_that_falls_silent_and_is_heard_again_is_told_once(ear: Ear) -> None:
    """With its site: a whole one that is cut off is one story."""
    ear.add_report("n1/status", b'{"state":"online"}')
    (silent,) = ear.add_report("n1/status", b'{"state":"offline"}').events
    assert (silent.kind, silent.subject, silent.node) == ("silent", "n1", "n1")
    assert silent.site == ear.state.ledger.site_of(N1.id) != ""
    assert ear.add_report("n1/status", b'{"state":"offline"}').events == ()
    (heard,) = ear.add_report("n1/status", b'{"state":"online"}').events
    assert heard.kind == "heard"


def test_a_device_that_comes_and_goes_cannot_fill_the_list(ear: Ear) -> None:
    """It has as many events as any other."""
    words = (b'{"state":"online"}', b'{"state":"offline"}')
    said = [ear.add_report("n1/status", words[n % 2]).events for n in range(1000)]
    assert sum(map(len, said)) <= mqtt.EVENT_RATE.burst


def test_a_whole_fleet_that_falls_silent_leaves_the_list_readable(ear: Ear) -> None:
    """Ten thousand lines of one sentence would push out what led to it."""
    ear.add_report("n1/status", b'{"state":"online"}')
    while ear.hearing.event_limiter.take(mqtt.FLEET_BUCKET, NOW):
        pass
    assert ear.add_report("n1/status", b'{"state":"offline"}').events == ()


def event(**changes: object) -> bytes:
    """What a device tells of itself."""
    fields = {"at": 1.0, "kind": "failed", "subject": "web/web.1", "text": "no image"}
    return msgspec.json.encode({**fields, **changes})


def test_an_event_is_kept_with_the_hubs_time_and_the_devices_name(ear: Ear) -> None:
    """A device's clock may say 1970."""
    (told,) = ear.add_report("n1/event", event()).events
    assert (told.at, told.kind, told.subject) == (NOW, "failed", "n1 web/web.1")


def test_a_newer_device_may_say_more_in_an_event(ear: Ear) -> None:
    """The parts that are known stay."""
    (told,) = ear.add_report("n1/event", event(term=2, later={"a": [1]})).events
    assert (told.kind, told.term) == ("failed", 2)


def test_an_event_cannot_command_a_terminal(ear: Ear) -> None:
    """It is text of a stranger, shown to an operator."""
    (told,) = ear.add_report("n1/event", event(text="\x1b[2Jhi\n", kind="a\x07")).events
    assert (told.text, told.kind) == ("�[2Jhi�", "a�")


@pytest.mark.parametrize(
    "payload", [b"[]", event(at="x"), event(text="x" * 3000), event(kind="k" * 65), b'{"at":1e400}']
)
def test_an_event_that_is_too_much_is_counted(ear: Ear, payload: bytes) -> None:
    """Size, shape, numbers."""
    assert ear.add_report("n1/event", payload) == NO_EFFECTS
    assert ear.counters == {"event: malformed": 1}


def test_a_flood_of_events_is_cut(ear: Ear) -> None:
    """One device cannot push all others out of the list."""
    burst = int(mqtt.EVENT_RATE.burst)
    kept = [bool(ear.add_report("n1/event", event()).events) for _ in range(burst + 3)]
    assert kept.count(True) == burst
    assert ear.counters == {"event: too-many": 3}
    assert ear.add_report("n2/event", event()).events


def test_a_gap_in_a_device_s_events_is_marked(ear: Ear) -> None:
    """Once it goes on: who reads the list would take it for whole."""
    for _ in range(int(mqtt.EVENT_RATE.burst) + 3):
        ear.add_report("n1/event", event())
    ear.now += 1 / mqtt.EVENT_RATE.per_second
    gap, _ = ear.add_report("n1/event", event()).events
    assert (gap.kind, gap.subject) == ("cut", "n1")
    assert gap.text.startswith("3 events dropped")


@pytest.mark.parametrize("leaf", ["n9/report", "n1/telemetry/x", "N!/report", "n1"])
def test_a_strange_topic_is_counted_under_a_name_of_ours(ear: Ear, leaf: str) -> None:
    """A sender's words never become a counter."""
    assert ear.add_report(leaf, b"x") == NO_EFFECTS
    (name,) = ear.counters
    assert name.partition(":")[0] in {"report", "message", "telemetry"}


def test_a_cleared_topic_is_nobodys_word(ear: Ear) -> None:
    """The hub clears them itself."""
    assert ear.add_report("n1/report", b"") == NO_EFFECTS
    assert ear.counters == {}


def test_a_revoked_device_is_not_heard_but_noticed(ear: Ear) -> None:
    """It is still connected: the door needs a look."""
    ear.add_document(signed(builders.revocation(devices=(N1.id,))))
    assert ear.report() == MessageEffects(revoked_node="n1")
    assert ear.add_report("n1/event", event()) == MessageEffects(revoked_node="n1")
    assert ear.report(retain=True) == NO_EFFECTS
    assert ear.add_report("n1/status", b'{"state":"offline"}') == NO_EFFECTS  # its last will
    assert ear.counters["report: revoked"] == 2
    assert ear.state.reports == {}


def test_a_term_the_hub_does_not_know_needs_a_decision(ear: Ear) -> None:
    """A neighbour took over; what it took before decides nothing again."""
    web = builders.workload(failover="available")
    ear.add_document(signed(builders.deployment(workloads=(web,))))
    ear.report(1)
    slot = Slot("web/web.1")
    ear.state.slot_owners[slot] = SlotOwner(node=NodeName("n2"), term=1)
    for seq, (term, is_news) in enumerate([(1, False), (2, True), (3, True)], start=2):
        took = builders.status(slot, term=term)
        assert ear.report(seq, replicas=(took,)).needs_decision == is_news
    ear.state.slot_owners[slot] = SlotOwner(node=NodeName("n1"), term=3)
    assert not ear.report(9, replicas=(took,)).needs_decision


def test_signs_of_life_of_others_are_remembered(ear: Ear) -> None:
    """What the broker kept proves nothing of now."""
    first, second, third = signs_of(N2, 3)
    for seq, (beat, retain) in enumerate([(first, False), (second, True), (third, False)], start=1):
        said = Neighbour(device=N2.id, name="n2", state="alive", beat=beat)
        ear.report(seq, neighbours=(said,), retain=retain)
        known = ear.state.heartbeats[N2.id]
        assert (known.text, known.at) == (beat, NOW if beat == third else 0.0)


def test_a_report_that_moves_a_rollout_is_decided_upon(ear: Ear) -> None:
    """And no other one while it is under way."""
    hub = staged.rolling()
    ear.state.rollout_states = hub.state.rollout_states
    ear.state.assignments = hub.state.assignments
    ear.report()
    trying = builders.status("web/web@n1", 2, healthy=False, state="starting")
    assert ear.report(2, replicas=(trying,)).needs_decision
    assert not ear.report(3, replicas=(trying,)).needs_decision
    up = builders.status("web/web@n1", 2)
    assert ear.report(4, replicas=(up,)).needs_decision


def test_a_rollout_is_looked_at_when_a_device_goes_away_and_when_it_is_back(ear: Ear) -> None:
    """It may be the one that was waited for."""
    ear.report()
    assert not ear.add_report("n1/status", b'{"state":"offline"}').needs_decision
    hub = staged.rolling()
    ear.state.rollout_states = hub.state.rollout_states
    ear.state.assignments = hub.state.assignments
    assert ear.add_report("n1/status", b'{"state":"online"}').needs_decision
    assert ear.add_report("n1/status", b'{"state":"offline"}').needs_decision


def test_figures_are_kept_and_decide_nothing(ear: Ear) -> None:
    """They are there to be shown; a device that never reported tells some, too."""
    assert ear.add_report("n1/telemetry/system", b'{"temp_c":41}') == MessageEffects(node="n1")
    assert ear.add_report("n1/telemetry/system", b'{"temp_c":41.5}') == NO_EFFECTS
    ear.add_report("n1/telemetry/workload/shop/web", b'{"restarts":2}')
    latest = {"temp_c": 41.5, "shop/web/restarts": 2.0}
    assert ear.hearing.history.latest("n1") == latest
    assert ear.counters == {}


def test_figures_that_cannot_be_are_counted(ear: Ear) -> None:
    """Of a stranger, of a broken device, and too many of them."""
    ear.add_report("n3/telemetry/system", b'{"temp_c":1}')
    ear.add_report("n1/telemetry/system", b'{"temp_c":NaN}')
    for _ in range(int(mqtt.TELEMETRY_RATE.burst)):
        ear.add_report("n1/telemetry/system", b"{}")
    assert ear.counters == {
        "telemetry: unknown-device": 1,
        "telemetry: malformed": 1,
        "telemetry: too-many": 1,
    }
