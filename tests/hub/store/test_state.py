from edge.documents import Report, codec, schemas
from edge.model import Held, SystemInfo
from edge.names import NodeName, Slot
from hub.placement.inputs import ReplicaOwner
from hub.rollouts.manager import RolloutRecord
from hub.rollouts.models import RolloutProgress
from hub.store import records, state
from hub.store.records import DocumentRow
from hub.store.state import DatabaseSnapshot, HubState
from tests.support import builders, deploy_keys
from tests.support.builders import HUB, NOW, Device, enrolled, signed
from tests.support.offline_hub import META, stored

N1 = Device("n1")


def restored(*envelopes: bytes, **changes: object) -> HubState:
    """Return the state that a hub loads from these documents."""
    snapshot = DatabaseSnapshot(**{"meta": META, "documents": stored(*envelopes), **changes})
    return state.load_state(HUB.public, snapshot)


def test_empty_database_gives_an_unadopted_hub() -> None:
    fresh = state.load_state(HUB.public, DatabaseSnapshot(meta={}))
    assert not fresh.is_trusted_by_fleet
    assert fresh.ledger.fleet == ""


def test_state_is_rebuilt_from_the_stored_documents() -> None:
    assignment = builders.assignment(N1, 7)
    loaded = restored(*enrolled(N1), signed(builders.deployment()), signed(assignment))
    assert loaded.is_trusted_by_fleet
    assert loaded.assignments[N1.id] == assignment
    assert loaded.cache.get("deployment/web") is not None
    assert loaded.placed == loaded.ledger.deployments
    assert loaded.damaged == []


def test_stored_reports_are_unchanged_and_share_what_they_have_in_common() -> None:
    """Each copy would take memory for every device of the fleet."""
    n2 = Device("n2")
    web = builders.deployment()
    loaded = restored(*enrolled(N1, n2), signed(web))
    held = (
        Held(stream="deployment/unknown", version=1, digest=builders.digest(web)),
        Held(stream="deployment/web", version=1, digest=builders.digest(web)),
        Held(stream="trust", version=1, digest=builders.digest(web)),  # the hub has another one
    )
    capabilities = schemas.encode_capabilities(schemas.newest_schema())
    for device in (N1, n2):
        sent = builders.report(device, held=held, schemas=capabilities, system=SystemInfo(os="Pi"))
        received = codec.parse_unverified(signed(sent))
        assert isinstance(received, Report)
        loaded.add_device_report(received, NOW, None)
        assert loaded.reports[device.id].report == received
    first, second = (each.report for each in loaded.reports.values())
    assert first.held[1].stream is second.held[1].stream
    assert first.held[1].digest is second.held[1].digest
    assert first.schemas is second.schemas
    assert first.system is second.system


def test_replacement_device_survives_later_revocations() -> None:
    """The database has only the newest revocation list, which comes after the enrolment."""
    spare = Device("spare")
    token = signed(builders.voucher("v2", replaces="n1"))
    history = (*enrolled(N1), token, builders.successor(spare, "n1", "v2"))
    for also_revoked in (Device("n2"), spare):
        newest = builders.revocation(2, devices=(N1.id, also_revoked.id))
        loaded = restored(*history, signed(newest))
        assert loaded.damaged == []
        assert loaded.ledger.names["n1"] == spare.id


def test_release_survives_a_later_change_of_the_deploy_keys() -> None:
    granted = deploy_keys.granted()
    release = deploy_keys.release(granted)
    history = (*enrolled(N1), signed(granted), signed(release, deploy_keys.CI))
    loaded = restored(*history, signed(deploy_keys.key_list(2), builders.ROOT))
    assert loaded.damaged == []
    assert loaded.ledger.deployments["shop"] == release


def test_hub_removed_from_the_trust_document_is_not_adopted() -> None:
    gone = signed(builders.trusted(2, hubs=()))
    assert not restored(*enrolled(N1), gone).is_trusted_by_fleet


def test_corrupted_document_is_skipped_and_listed_as_damaged() -> None:
    data = signed(builders.deployment())
    (row,) = stored(data)
    corrupted = DocumentRow(
        **{name: getattr(row, name) for name in row.__slots__}
        | {"envelope": data.replace(b'"payload":"ey', b'"payload":"fy')}
    )
    loaded = restored(documents=(*stored(*enrolled(N1)), corrupted))
    assert loaded.damaged == ["deployment/web"]
    assert loaded.ledger.deployments == {}


def test_sequence_number_of_a_damaged_assignment_is_not_reused() -> None:
    """A device holds it, and would refuse the same number with other content."""
    forged = signed(builders.assignment(N1, 9), builders.STRANGER)
    loaded = restored(*enrolled(N1), forged)
    assert loaded.seq_floors == {N1.id: 9}


def test_reports_are_loaded_with_their_earlier_facts() -> None:
    """A device sends its facts only occasionally."""
    before = restored(*enrolled(N1))
    first = builders.report(N1, 1, facts=builders.facts(cpus=8))
    before.add_device_report(first, NOW, None)
    second = builders.report(N1, 2, facts=None, instance="i-2")
    before.cache.put(second, builders.digest(second), signed(second))
    before.add_device_report(second, NOW + 60, None)
    row = before.device_report_row(N1.id)
    assert row is not None
    loaded = restored(*enrolled(N1), reports=(row,))
    latest = loaded.reports[N1.id]
    assert (latest.report, latest.received_at) == (second, NOW + 60)
    assert latest.facts == builders.facts(cpus=8)
    assert loaded.instances[N1.id] == ("i-1", "i-2")


def test_unreadable_facts_are_unknown() -> None:
    before = restored(*enrolled(N1))
    report = builders.report(N1, facts=None)
    before.cache.put(report, builders.digest(report), signed(report))
    before.add_device_report(report, NOW, builders.facts())
    row = before.device_report_row(N1.id)
    assert row is not None
    corrupted = records.DeviceReportRow(
        device=row.device, envelope=row.envelope, facts=b"{", instances=(), at=NOW
    )
    assert restored(*enrolled(N1), reports=(corrupted,)).reports[N1.id].facts is None


def test_last_report_of_a_revoked_or_replaced_device_is_loaded() -> None:
    before = restored(*enrolled(N1))
    report = builders.report(N1)
    before.cache.put(report, builders.digest(report), signed(report))
    before.add_device_report(report, NOW, None)
    row = before.device_report_row(N1.id)
    gone = signed(builders.revocation(devices=(N1.id,)))
    token = signed(builders.voucher("v2", replaces="n1"))
    for later in ((), (token, builders.successor(Device("spare"), "n1", "v2"))):
        loaded = restored(*enrolled(N1), gone, *later, reports=(row,))
        assert loaded.reports[N1.id].report == report
        assert loaded.ledger.is_revoked(N1.id)
    assert before.device_report_row("d-other") is None


def test_loads_device_statuses_and_slot_owners() -> None:
    loaded = restored(
        *enrolled(N1), slot_owners={Slot("web/web.1"): ReplicaOwner(node=NodeName("n1"), term=2)}
    )
    view = loaded.view(NOW)
    assert list(view.statuses) == ["n1"]
    assert loaded.slot_owners["web/web.1"].term == 2


def test_abort_survives_a_restart() -> None:
    controls = (
        builders.control(target=2, action="abort"),
        builders.control(version=2, target=2, action="resume"),
    )
    deployed = (builders.deployment(), builders.deployment(version=2, fallback=1))
    loaded = restored(*enrolled(N1), *(signed(each) for each in (*deployed, *controls)))
    assert loaded.aborted == {"web": 2}
    assert loaded.cache.history.deployment("web", 1) == deployed[0]


SENT = {"web/web.1": NOW - 9_999.0}


def test_rollout_timers_are_reset_on_load() -> None:
    """No reports arrived while the hub was down."""
    memory = RolloutProgress(since=NOW, progress_at=NOW, is_timed=True, wave=1, changing=SENT)
    loaded = restored(rollouts={"web": RolloutRecord(version=2, memory=memory)})
    reset = loaded.rollout_records["web"].memory
    assert (reset.wave, reset.is_timed, reset.changing) == (1, False, SENT)
    assert reset.is_rested


def test_busy_site_does_not_evict_the_plan_dependencies_of_a_quiet_site() -> None:
    hub_state = restored(*enrolled(N1))
    hub_state.add_hub_signed_document(builders.plan(N1, site="quiet"), "quiet", b"")
    for seq in range(1, state.FAILOVER_PLAN_HISTORY_MAX + 10):
        hub_state.add_hub_signed_document(builders.plan(seq=seq), str(seq), b"")
    assert "quiet" in hub_state.plan_dependencies
    assert len(hub_state.plan_dependencies) <= state.FAILOVER_PLAN_HISTORY_MAX
