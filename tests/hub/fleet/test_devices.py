import pytest
from msgspec.structs import replace

from edge.documents import schemas
from edge.model import Facts, Neighbour
from hub.fleet import devices
from hub.fleet.devices import OFFLINE_TIMEOUT, RECONNECT_TIMEOUT, DeviceSignals, Presence
from tests.support import builders
from tests.support.builders import NOW, Device, enrolled, ledger_of, signed
from tests.support.fleets import heard, signals, standings

N1 = Device("n1")


def state(*envelopes: bytes, **changes: object) -> str:
    """The word for n1, which reported just now."""
    ledger = ledger_of((*enrolled(N1), *envelopes))
    told = DeviceSignals(**{"reports": {N1.id: heard(N1)}, **changes})
    return devices.device_statuses(ledger, told, NOW)["n1"].state


def test_a_member_that_reports_is_ready() -> None:
    """The usual case needs no operator's approval."""
    assert state() == "ready"


@pytest.mark.parametrize("scheduling", ["cordoned", "drained"])
def test_the_operators_scheduling_is_the_state(scheduling: str) -> None:
    """What the operator asked for is what is shown."""
    assert state(signed(builders.node(N1, scheduling=scheduling))) == scheduling


def test_revoked_comes_before_everything() -> None:
    """Nobody may take a revoked device for one that is merely drained."""
    gone = builders.revocation(devices=(N1.id,))
    drained = builders.node(N1, scheduling="drained")
    assert state(signed(drained), signed(gone)) == "revoked"


def test_a_revoked_voucher_revokes_its_devices() -> None:
    """Descendants are included."""
    assert state(signed(builders.revocation(vouchers=("v1",)))) == "revoked"


def test_a_device_waits_for_approval_where_its_voucher_says_so() -> None:
    """Approval is a node document, nothing else."""
    envelopes = [signed(builders.trusted()), signed(builders.voucher(approve=True))]
    ledger = ledger_of([*envelopes, signed(builders.member(N1))])
    assert standings(ledger, N1)["n1"].state == "pending"
    approved = ledger_of([*envelopes, signed(builders.member(N1)), signed(builders.node(N1))])
    assert standings(approved, N1)["n1"].state == "ready"


def test_a_device_that_never_reported_is_offline() -> None:
    """A member document alone says nothing of now."""
    assert state(reports={}) == "offline"


def test_who_is_there_is_known_when_all_were_heard_or_had_time_to_return() -> None:
    """A hub that started anew takes an old report for a sign of life."""
    ledger = ledger_of(enrolled(N1))
    told = {"reports": {N1.id: heard(N1)}}
    online, gone = (Presence(is_online=each, at=NOW) for each in (True, False))
    assert devices.presence_known_at(ledger, DeviceSignals(**told)) == 0.0
    listening = DeviceSignals(**told, subscribed_since=NOW)
    assert devices.presence_known_at(ledger, listening) == NOW + RECONNECT_TIMEOUT
    for presence in (online, gone):
        assert (
            devices.presence_known_at(ledger, replace(listening, presence={N1.id: presence})) == 0
        )
    before = replace(listening, presence={N1.id: replace(online, at=NOW - 1)})
    assert devices.presence_known_at(ledger, before) == NOW + RECONNECT_TIMEOUT
    ended = ledger_of((*enrolled(N1), signed(builders.revocation(devices=(N1.id,)))))
    assert devices.presence_known_at(ended, listening) == 0.0


def test_a_last_will_makes_it_offline_at_once() -> None:
    """Dashboards learn within a keepalive."""
    assert state(presence={N1.id: Presence(is_online=False, at=NOW)}) == "offline"


def test_silence_beyond_the_slowest_uplink_is_offline() -> None:
    """A metered device reports daily: a day of silence is no alarm."""
    assert state(reports={N1.id: heard(N1, NOW - OFFLINE_TIMEOUT)}) == "ready"
    assert state(reports={N1.id: heard(N1, NOW - OFFLINE_TIMEOUT - 1)}) == "offline"


def test_who_does_not_return_to_a_new_broker_is_offline() -> None:
    """A broker that was killed sends no last wills."""
    since = NOW - RECONNECT_TIMEOUT - 1
    silent = {N1.id: heard(N1, since - 5)}
    assert state(reports=silent, broker_since=since) == "offline"
    assert state(reports=silent, broker_since=NOW - 1) == "ready"
    returned = {N1.id: Presence(is_online=True, at=since + 2)}
    assert state(reports=silent, presence=returned, broker_since=since) == "ready"


def test_labels_are_the_vouchers_until_a_node_document_speaks() -> None:
    """The operator's newest word counts, and replaces all of the one before."""
    voucher = builders.voucher(labels={"role": "sensor"}, site="north")
    base = [signed(builders.trusted()), signed(voucher), signed(builders.member(N1))]
    before = standings(ledger_of(base))["n1"]
    node = builders.node(N1, labels={"room": "2"}, site="south")
    after = standings(ledger_of([*base, signed(node)]))["n1"]
    assert (before.site, before.labels) == ("north", {"role": "sensor"})
    assert (after.site, after.labels) == ("south", {"room": "2"})


def test_placement_sees_facts_as_labels_and_the_secrets_sealed_to_it() -> None:
    """What a device says of itself can be required, under its own prefix."""
    envelopes = (*enrolled(N1), signed(builders.secret("web/token", N1)))
    ledger = ledger_of(envelopes)
    standing = standings(ledger, N1)["n1"]
    view = devices.node_view(standing, devices.sealed_secrets(ledger)[N1.id])
    assert view.labels["fact.arch"] == view.architecture == "amd64"
    assert view.sealed == {"web/token"}


def test_facts_are_unknown_before_the_first_report() -> None:
    """Placement then filters by nothing the device would have to say."""
    standing = standings(ledger_of(enrolled(N1)))["n1"]
    assert not devices.node_view(standing, frozenset()).is_known


def test_one_member_is_found_by_name() -> None:
    """The API asks for one without folding a whole fleet."""
    ledger = ledger_of(enrolled(N1))
    found = devices.device_status(ledger, signals(N1), "n1", NOW)
    assert found == standings(ledger, N1)["n1"]
    assert devices.device_status(ledger, signals(N1), "n2", NOW) is None


def test_a_replaced_device_is_listed_no_more() -> None:
    """Its name is another's, and a name stands for one row."""
    spare = Device("spare")
    told = (
        signed(builders.revocation(devices=(N1.id,))),
        signed(builders.voucher("v2", replaces="n1")),
        builders.successor(spare, "n1", "v2"),
    )
    ledger = ledger_of((*enrolled(N1), *told))
    found = devices.device_statuses(ledger, devices.DeviceSignals(), NOW)
    assert {name: each.device for name, each in found.items()} == {"n1": spare.id}


def test_devices_report_in_what_all_of_them_read() -> None:
    """In rollouts each believes what others report."""
    old, new = N1, Device("n2")
    told = {
        old.id: heard(old),
        new.id: heard(new, schemas=schemas.encode_capabilities(schemas.newest_schema())),
    }
    ledger = ledger_of(enrolled(old, new))
    assert devices.common_schema(ledger, told) == schemas.FIRST_SCHEMA
    gone = signed(builders.revocation(devices=(old.id,)))
    left = ledger_of((*enrolled(old, new), gone))
    assert devices.common_schema(left, told) == schemas.newest_schema()
    assert devices.common_schema(left, {}) == schemas.newest_schema()


def test_what_reports_say_alike_is_kept_once() -> None:
    """Nineteen neighbours are most of a report, and facts seldom change."""

    def said(facts: Facts, before: devices.ReceivedReport | None = None) -> devices.ReceivedReport:
        seen = (Neighbour(device="d-2", name="n2", state="alive"),)
        return devices.record_report(builders.report(N1, neighbours=seen), NOW, facts, before)

    first = said(builders.facts())
    second = said(builders.facts(), first)
    assert second.report.neighbours[0] is first.report.neighbours[0]
    assert second.labels is first.labels
    assert said(builders.facts(cpus=2), first).labels["fact.cpus"] == "2"
