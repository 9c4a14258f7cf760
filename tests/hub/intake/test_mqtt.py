import msgspec
import pytest

from edge import placement
from edge.documents import schemas
from edge.documents.upgrades import UpgradePermit
from edge.events.details import EVENTS_PER_MESSAGE_MAX
from edge.model import Held, Neighbour
from edge.model.replication import DataStatus
from edge.mqtt import compression
from edge.names import NodeName, Slot
from edge.upgrades.releases import REBOOTING_FEATURE
from hub.fleet.devices import DevicePresence
from hub.intake import mqtt
from hub.intake.mqtt import (
    NO_EFFECTS,
    STALE_REPORTS_BEFORE_ALARM,
    MessageEffects,
)
from hub.placement.inputs import ReplicaOwner
from tests.support import builders, rollout_hub
from tests.support.builders import NOW, signed
from tests.support.intake import N1, N2, FakeHub, heartbeats_of


@pytest.fixture
def hub() -> FakeHub:
    return FakeHub()


def test_first_report_is_stored_published_and_triggers_a_decision(hub: FakeHub) -> None:
    effects = hub.report()
    assert (effects.node, effects.reported) == ("n1", N1.id)
    assert effects.needs_decision
    assert effects.is_change
    assert hub.state.reports[N1.id].received_at == NOW


def test_unchanged_report_triggers_no_decision(hub: FakeHub) -> None:
    """Thousands of reports arrive every minute."""
    hub.report(1)
    assert not hub.report(2).needs_decision
    assert hub.report(3, facts=builders.facts(cpus=1)).needs_decision


def test_schema_change_triggers_a_fleet_publish(hub: FakeHub) -> None:
    old = schemas.encode_capabilities(schemas.newest_schema() - 1)
    assert hub.report(1, schemas=old).needs_fleet_publish
    assert not hub.report(2, schemas=old).needs_fleet_publish
    assert hub.report(3).needs_fleet_publish
    assert not hub.report(4).needs_fleet_publish


def test_every_report_triggers_a_decision_during_a_handover(hub: FakeHub) -> None:
    hub.report(1)
    hub.state.is_handing_over = True
    assert hub.report(2).needs_decision


def test_returning_device_triggers_a_decision_if_replicas_are_unplaced(hub: FakeHub) -> None:
    hub.report(1)
    hub.receive("n1/status", b'{"state":"offline"}')
    hub.state.placement = placement.assign([builders.deployment()], [], {})
    assert hub.receive("n1/status", b'{"state":"online"}').needs_decision
    assert not hub.receive("n1/status", b'{"state":"online"}').needs_decision


def test_rejects_a_report_on_the_topic_of_another_device(hub: FakeHub) -> None:
    data = signed(builders.report(N2))
    assert hub.receive("n1/report", data) == NO_EFFECTS
    assert hub.counters == {"report: wrong-topic": 1}
    assert hub.state.reports == {}


def test_rejects_other_documents_on_a_report_topic(hub: FakeHub) -> None:
    hub.receive("n1/report", signed(builders.deployment()))
    assert hub.counters == {"report: wrong-topic": 1}
    assert hub.state.ledger.deployments == {}


def test_a_compressed_report_is_verified_like_any_other(hub: FakeHub) -> None:
    forged = compression.compress(signed(builders.report(N1), builders.STRANGER))
    genuine = compression.compress(signed(builders.report(N1)))
    assert hub.receive("n1/report", forged) == NO_EFFECTS
    assert hub.receive("n1/report", genuine[:-1]) == NO_EFFECTS
    assert hub.counters == {"report: not-authorised": 1, "report: malformed": 1}
    assert hub.receive("n1/report", genuine).reported == N1.id


def test_counts_a_forged_report(hub: FakeHub) -> None:
    forged = signed(builders.report(N1), builders.STRANGER)
    assert hub.receive("n1/report", forged) == NO_EFFECTS
    assert hub.counters == {"report: not-authorised": 1}


def test_retained_report_does_not_mark_a_device_online(hub: FakeHub) -> None:
    hub.report(retain=True)
    assert hub.state.presence == {}
    hub.report(retain=False)
    assert hub.state.presence[N1.id] == DevicePresence(is_online=True, at=NOW)


def test_last_will_marks_a_device_offline_until_its_next_report(hub: FakeHub) -> None:
    assert hub.receive("n1/status", b'{"state":"offline"}').is_change
    assert not hub.state.presence[N1.id].is_online
    hub.report()
    assert hub.state.presence[N1.id].is_online


def test_only_the_first_message_after_an_outage_counts_as_a_return(hub: FakeHub) -> None:
    hub.receive("n1/status", b'{"state":"online"}')
    assert hub.state.presence[N1.id].returned_at == 0
    hub.receive("n1/status", b'{"state":"offline"}')
    hub.receive("n1/status", b'{"state":"online"}')
    hub.report()
    assert hub.state.presence[N1.id].returned_at == NOW


def test_status_may_have_unknown_fields(hub: FakeHub) -> None:
    assert hub.receive("n1/status", b'{"state":"offline","later":[1]}').is_change
    assert not hub.state.presence[N1.id].is_online


def test_every_online_status_counts_as_a_new_connection(hub: FakeHub) -> None:
    for _ in range(2):
        assert hub.receive("n1/status", b'{"state":"online"}').connected == "n1"


def test_ignores_a_retained_online_status(hub: FakeHub) -> None:
    kept = hub.receive("n1/status", b'{"state":"online"}', retain=True)
    assert kept == NO_EFFECTS
    assert hub.state.presence == {}


@pytest.mark.parametrize("payload", [b"{", b'{"state":"else"}', b" " * 300, b"\xff"])
def test_counts_a_malformed_status(hub: FakeHub, payload: bytes) -> None:
    assert hub.receive("n1/status", payload) == NO_EFFECTS
    assert hub.counters == {"status: malformed": 1}


def test_restored_disk_gets_its_boot_counter_corrected_once(hub: FakeHub) -> None:
    hub.report(9, boot=4)
    first = hub.report(3, boot=2, instance="i-2")
    assert (first.node, [each.kind for each in first.events]) == ("n1", ["restored"])
    assert hub.state.recovery.boot_counters == {N1.id: 4}
    assert hub.report(4, boot=2, instance="i-2") == NO_EFFECTS
    hub.report(5, boot=5, instance="i-2")
    assert hub.state.reports[N1.id].report.boot == 5
    assert (hub.state.recovery.boot_counters, hub.state.alarms) == ({}, {})


def test_restored_disk_that_ignores_the_correction_raises_an_alarm(hub: FakeHub) -> None:
    hub.report(9, boot=4)
    sent = [hub.report(n, boot=2, instance="i-2") for n in range(1, 3 + STALE_REPORTS_BEFORE_ALARM)]
    assert [e.kind for each in sent for e in each.events] == ["restored", "alarm"]
    assert "upgrade its edge-node" in hub.state.alarms[N1.id]
    hub.report(1, boot=5, instance="i-3")
    assert hub.state.alarms == {}


def test_cloned_key_raises_one_alarm(hub: FakeHub) -> None:
    hub.report(9)
    hub.report(3, instance="i-2")  # gets a corrected boot counter
    hub.report(3, boot=2, instance="i-2")
    (event,) = hub.report(10).events
    assert (event.kind, event.subject) == ("alarm", "n1")
    assert "two machines" in hub.state.alarms[N1.id]
    assert hub.report(11) == NO_EFFECTS


def test_original_device_raises_an_alarm_when_its_clone_started_later(hub: FakeHub) -> None:
    hub.report(9)
    hub.report(1, boot=2, instance="i-2")
    (event,) = hub.report(10).events
    assert event.kind == "alarm"


def test_replayed_report_of_a_known_instance_raises_no_alarm(hub: FakeHub) -> None:
    """A restored broker resends its retained messages."""
    hub.report(9)
    hub.report(1, boot=2, instance="i-2")
    assert hub.report(3, retain=True) == NO_EFFECTS


def test_lost_documents_emit_one_event(hub: FakeHub) -> None:
    lost = Held(stream="deployment/gone", version=4, digest=builders.INDEX)
    first = hub.report(1, held=(lost,))
    again = hub.report(2, held=(lost,))
    assert [each.kind for each in first.events] == ["behind"]
    assert "deployment/gone" in first.events[0].text
    assert again.events == ()
    assert hub.report(3).events == ()


def test_presence_changes_emit_one_event_each(hub: FakeHub) -> None:
    hub.receive("n1/status", b'{"state":"online"}')
    (silent,) = hub.receive("n1/status", b'{"state":"offline"}').events
    assert (silent.kind, silent.subject, silent.node) == ("silent", "n1", "n1")
    assert silent.site == hub.state.ledger.site_of(N1.id) != ""
    assert hub.receive("n1/status", b'{"state":"offline"}').events == ()
    (online,) = hub.receive("n1/status", b'{"state":"online"}').events
    assert online.kind == "heard"


def test_presence_events_are_rate_limited_per_device(hub: FakeHub) -> None:
    payloads = (b'{"state":"online"}', b'{"state":"offline"}')
    sent = [hub.receive("n1/status", payloads[n % 2]).events for n in range(1000)]
    assert sum(map(len, sent)) <= mqtt.EVENT_RATE_LIMIT.burst


def test_presence_events_are_rate_limited_for_the_fleet(hub: FakeHub) -> None:
    """Ten thousand equal events would push out the ones that explain the outage."""
    hub.receive("n1/status", b'{"state":"online"}')
    while hub.handler.event_limiter.take(mqtt.FLEET_RATE_LIMIT_KEY, NOW):
        pass
    assert hub.receive("n1/status", b'{"state":"offline"}').events == ()


def event(**changes: object) -> bytes:
    fields = {"at": 1.0, "kind": "failed", "subject": "web/web.1", "text": "no image"}
    return msgspec.json.encode({**fields, **changes})


def test_device_event_gets_the_hub_time_and_the_device_name(hub: FakeHub) -> None:
    """A device's clock may show 1970."""
    (stored,) = hub.receive("n1/event", event()).events
    assert (stored.at, stored.kind, stored.subject) == (NOW, "failed", "n1 web/web.1")


def batch(*events: bytes) -> bytes:
    return compression.compress(b"[%s]" % b",".join(events))


def test_each_event_of_a_batch_is_checked_and_kept_in_order(hub: FakeHub) -> None:
    payload = batch(event(text="a"), event(text="x" * 3000), b"[]", event(text="b"))
    assert [each.text for each in hub.receive("n1/event", payload).events] == ["a", "b"]
    assert hub.counters == {"event: malformed": 2}


def test_batches_do_not_evade_the_rate_limit(hub: FakeHub) -> None:
    full = [event()] * EVENTS_PER_MESSAGE_MAX
    assert hub.receive("n1/event", batch(*full, event())) == NO_EFFECTS
    kept = sum(len(hub.receive("n1/event", batch(*full)).events) for _ in range(20))
    assert kept == mqtt.EVENT_RATE_LIMIT.burst


def test_device_event_may_have_unknown_fields(hub: FakeHub) -> None:
    (stored,) = hub.receive("n1/event", event(term=2, later={"a": [1]})).events
    assert (stored.kind, stored.term) == ("failed", 2)


def test_control_characters_in_events_are_replaced(hub: FakeHub) -> None:
    (stored,) = hub.receive("n1/event", event(text="\x1b[2Jhi\n", kind="a\x07")).events
    assert (stored.text, stored.kind) == ("�[2Jhi�", "a�")


@pytest.mark.parametrize(
    "payload", [b"[]", event(at="x"), event(text="x" * 3000), event(kind="k" * 65), b'{"at":1e400}']
)
def test_counts_a_malformed_or_oversized_event(hub: FakeHub, payload: bytes) -> None:
    assert hub.receive("n1/event", payload) == NO_EFFECTS
    assert hub.counters == {"event: malformed": 1}


def test_device_events_are_rate_limited_per_device(hub: FakeHub) -> None:
    burst = int(mqtt.EVENT_RATE_LIMIT.burst)
    kept = [bool(hub.receive("n1/event", event()).events) for _ in range(burst + 3)]
    assert kept.count(True) == burst
    assert hub.counters == {"event: too-many": 3}
    assert hub.receive("n2/event", event()).events


def test_dropped_events_are_reported_when_events_resume(hub: FakeHub) -> None:
    for _ in range(int(mqtt.EVENT_RATE_LIMIT.burst) + 3):
        hub.receive("n1/event", event())
    hub.now += 1 / mqtt.EVENT_RATE_LIMIT.per_second
    gap, _ = hub.receive("n1/event", event()).events
    assert (gap.kind, gap.subject) == ("cut", "n1")
    assert gap.text.startswith("3 events dropped")
    assert not gap.cause


@pytest.mark.parametrize("kind", ["replication", "damaged", "takeover", "bad", "upgrade failed"])
def test_busy_device_still_reports_lost_data_and_rollbacks(hub: FakeHub, kind: str) -> None:
    for flood in ("action", "accepted", "moved"):
        for _ in range(int(mqtt.EVENT_RATE_LIMIT.burst) + 3):
            hub.receive("n1/event", event(kind=flood))
    assert hub.receive("n1/event", event(kind=kind)).events[-1].kind == kind


@pytest.mark.parametrize("flood", [{"kind": "action"}, {"kind": "run", "run": "web/fn@m1"}])
def test_routine_events_do_not_displace_failures_or_job_results(hub: FakeHub, flood) -> None:
    for _ in range(int(mqtt.EVENT_RATE_LIMIT.burst) + 3):
        hub.receive("n1/event", event(**flood))
    gap, result = hub.receive("n1/event", event(kind="run", run="web/migrate@r2")).events
    assert (gap.cause == "run", result.run) == (flood["kind"] == "run", "web/migrate@r2")
    assert hub.receive("n1/event", event()).events


@pytest.mark.parametrize("leaf", ["n9/report", "n1/telemetry/x", "N!/report", "n1"])
def test_unknown_topics_are_counted_under_a_fixed_label(hub: FakeHub, leaf: str) -> None:
    assert hub.receive(leaf, b"x") == NO_EFFECTS
    (name,) = hub.counters
    assert name.partition(":")[0] in {"report", "message", "telemetry"}


def test_ignores_a_cleared_topic(hub: FakeHub) -> None:
    assert hub.receive("n1/report", b"") == NO_EFFECTS
    assert hub.counters == {}


def test_message_from_a_revoked_device_requests_its_eviction(hub: FakeHub) -> None:
    hub.add_document(signed(builders.revocation(devices=(N1.id,))))
    assert hub.report() == MessageEffects(revoked_node="n1")
    assert hub.receive("n1/event", event()) == MessageEffects(revoked_node="n1")
    assert hub.report(retain=True) == NO_EFFECTS
    assert hub.receive("n1/status", b'{"state":"offline"}') == NO_EFFECTS  # its last will
    assert hub.counters["report: revoked"] == 2
    assert hub.state.reports == {}


def test_higher_term_in_a_report_triggers_a_decision(hub: FakeHub) -> None:
    web = builders.workload(failover="available")
    hub.add_document(signed(builders.deployment(workloads=(web,))))
    hub.report(1)
    slot = Slot("web/web.1")
    hub.state.slot_owners[slot] = ReplicaOwner(node=NodeName("n2"), term=1)
    for seq, (term, is_expected) in enumerate([(1, False), (2, True), (3, True)], start=2):
        claim = builders.status(slot, term=term)
        assert hub.report(seq, replicas=(claim,)).needs_decision == is_expected
    hub.state.slot_owners[slot] = ReplicaOwner(node=NodeName("n1"), term=3)
    assert not hub.report(9, replicas=(claim,)).needs_decision


def test_records_forwarded_heartbeats(hub: FakeHub) -> None:
    first, second, third = heartbeats_of(N2, 3)
    for seq, (beat, retain) in enumerate([(first, False), (second, True), (third, False)], start=1):
        sent = Neighbour(device=N2.id, name="n2", state="alive", beat=beat)
        hub.report(seq, neighbours=(sent,), retain=retain)
        known = hub.state.heartbeats[N2.id]
        assert (known.text, known.at) == (beat, NOW if beat == third else 0.0)


def test_report_that_affects_a_rollout_triggers_a_decision(hub: FakeHub) -> None:
    rolling = rollout_hub.rolling()
    hub.state.rollout_states = rolling.state.rollout_states
    hub.state.assignments = rolling.state.assignments
    hub.report()
    trying = builders.status("web/web@n1", 2, healthy=False, state="starting")
    assert hub.report(2, replicas=(trying,)).needs_decision
    assert not hub.report(3, replicas=(trying,)).needs_decision
    up = builders.status("web/web@n1", 2)
    assert hub.report(4, replicas=(up,)).needs_decision


def test_presence_change_during_a_rollout_triggers_a_decision(hub: FakeHub) -> None:
    hub.report()
    assert not hub.receive("n1/status", b'{"state":"offline"}').needs_decision
    rolling = rollout_hub.rolling()
    hub.state.rollout_states = rolling.state.rollout_states
    hub.state.assignments = rolling.state.assignments
    assert hub.receive("n1/status", b'{"state":"online"}').needs_decision
    assert hub.receive("n1/status", b'{"state":"offline"}').needs_decision


def test_an_interrupted_move_triggers_a_decision(hub: FakeHub) -> None:
    """The decision finds the data that was left behind, for `ps` and the alerts."""
    copying = DataStatus(slots=("web/web.1",), role="primary", move="copying", target="n2")
    hub.report(1, data=(copying,))
    assert hub.receive("n1/status", b'{"state":"offline"}').needs_decision
    assert hub.receive("n1/status", b'{"state":"online"}').needs_decision
    assert not hub.report(2, data=(copying,)).needs_decision
    assert hub.report(3, data=(msgspec.structs.replace(copying, move="failed"),)).needs_decision


def test_metrics_are_stored_without_triggering_a_decision(hub: FakeHub) -> None:
    assert hub.receive("n1/telemetry/system", b'{"temp_c":41}') == MessageEffects(node="n1")
    assert hub.receive("n1/telemetry/system", b'{"temp_c":41.5}') == NO_EFFECTS
    hub.receive("n1/telemetry/workload/shop/web", b'{"restarts":2}')
    latest = {"temp_c": 41.5, "shop/web/restarts": 2.0}
    assert hub.handler.history.latest("n1") == latest
    assert hub.counters == {}


def test_counts_rejected_metrics(hub: FakeHub) -> None:
    hub.receive("n3/telemetry/system", b'{"temp_c":1}')
    hub.receive("n1/telemetry/system", b'{"temp_c":NaN}')
    for _ in range(int(mqtt.TELEMETRY_RATE_LIMIT.burst)):
        hub.receive("n1/telemetry/system", b"{}")
    assert hub.counters == {
        "telemetry: unknown-device": 1,
        "telemetry: malformed": 1,
        "telemetry: too-many": 1,
    }


def test_a_device_that_reports_a_reboot_triggers_the_choice_of_gateways(hub):
    hub.report(1)
    features = schemas.encode_capabilities(1, "", (REBOOTING_FEATURE,))
    assert hub.report(2, schemas=features).needs_decision


@pytest.mark.parametrize(("granted_at", "count"), [(0.0, 1), (NOW, 0)])
def test_restart_for_an_upgrade_is_no_reconnect(
    hub: FakeHub, granted_at: float, count: int
) -> None:
    permit = UpgradePermit(1, attempt=int(bool(granted_at)), granted_at=granted_at)
    hub.state.assignments[N1.id] = builders.assignment(N1, upgrade=permit)
    hub.receive("n1/status", b'{"state":"offline"}')
    hub.receive("n1/status", b'{"state":"online"}')
    assert hub.handler.reconnects["n1"] == count
