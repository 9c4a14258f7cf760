from edge.names import NodeName, Slot
from hub.placement.assignments import SlotOwner
from hub.rollouts.manager import RolloutRecord
from hub.rollouts.models import RolloutMemory
from hub.store import records, state
from hub.store.records import DocumentRow
from hub.store.state import DatabaseSnapshot, HubState
from tests.support import builders
from tests.support.builders import FLEET, HUB, NOW, Device, enrolled, signed
from tests.support.desks import root_fingerprint

N1 = Device("n1")
META = {"fleet": FLEET, "anchor": root_fingerprint()}


def stored(*envelopes: bytes) -> tuple[DocumentRow, ...]:
    """What the database holds of these."""
    rows = []
    for data in envelopes:
        document, digest = builders.opened(data)
        rows.append(records.document_row(document, digest, data, NOW))
    return tuple(rows)


def restored(*envelopes: bytes, **changes: object) -> HubState:
    """A hub's memory after a restart."""
    disk = DatabaseSnapshot(**{"meta": META, "documents": stored(*envelopes), **changes})
    return state.load_state(HUB.public, disk)


def test_a_hub_nobody_adopted_believes_nothing() -> None:
    """It does not even know its fleet's name."""
    fresh = state.load_state(HUB.public, DatabaseSnapshot(meta={}))
    assert not fresh.is_adopted
    assert fresh.ledger.fleet == ""


def test_memory_comes_back_from_the_documents() -> None:
    """Ledger, bytes and assignments."""
    assignment = builders.assignment(N1, 7)
    again = restored(*enrolled(N1), signed(builders.deployment()), signed(assignment))
    assert again.is_adopted
    assert again.assignments[N1.id] == assignment
    assert again.cache.get("deployment/web") is not None
    assert again.placed == again.ledger.deployments
    assert again.damaged == []


def test_a_hub_that_root_names_no_longer_is_not_adopted() -> None:
    """Its documents count nothing any more."""
    gone = signed(builders.trusted(2, hubs=()))
    assert not restored(*enrolled(N1), gone).is_adopted


def test_a_changed_byte_never_becomes_trust() -> None:
    """The row is passed over and named."""
    data = signed(builders.deployment())
    (row,) = stored(data)
    bent = DocumentRow(
        **{name: getattr(row, name) for name in row.__slots__}
        | {"envelope": data.replace(b'"payload":"ey', b'"payload":"fy')}
    )
    again = restored(documents=(*stored(*enrolled(N1)), bent))
    assert again.damaged == ["deployment/web"]
    assert again.ledger.deployments == {}


def test_the_numbers_of_a_damaged_assignment_are_not_used_again() -> None:
    """A device holds it, and would refuse the same number with other content."""
    forged = signed(builders.assignment(N1, 9), builders.STRANGER)
    again = restored(*enrolled(N1), forged)
    assert again.seq_floors == {N1.id: 9}


def test_reports_come_back_with_the_facts_they_left_out() -> None:
    """A device tells its facts once in a while only."""
    before = restored(*enrolled(N1))
    first = builders.report(N1, 1, facts=builders.facts(cpus=8))
    before.add_report(first, NOW, None)
    second = builders.report(N1, 2, facts=None, instance="i-2")
    before.cache.put(second, builders.digest(second), signed(second))
    before.add_report(second, NOW + 60, None)
    row = before.report_row(N1.id)
    assert row is not None
    again = restored(*enrolled(N1), reports=(row,))
    heard = again.reports[N1.id]
    assert (heard.report, heard.received_at) == (second, NOW + 60)
    assert heard.facts == builders.facts(cpus=8)
    assert again.instances[N1.id] == ("i-1", "i-2")


def test_facts_that_cannot_be_read_are_unknown() -> None:
    """The next report says them again."""
    before = restored(*enrolled(N1))
    report = builders.report(N1, facts=None)
    before.cache.put(report, builders.digest(report), signed(report))
    before.add_report(report, NOW, builders.facts())
    row = before.report_row(N1.id)
    assert row is not None
    bent = records.ReportRow(
        device=row.device, envelope=row.envelope, facts=b"{", instances=(), at=NOW
    )
    assert restored(*enrolled(N1), reports=(bent,)).reports[N1.id].facts is None


def test_a_report_that_counts_no_longer_is_left_out() -> None:
    """Its device was revoked meanwhile."""
    before = restored(*enrolled(N1))
    report = builders.report(N1)
    before.cache.put(report, builders.digest(report), signed(report))
    before.add_report(report, NOW, None)
    row = before.report_row(N1.id)
    gone = signed(builders.revocation(devices=(N1.id,)))
    assert restored(*enrolled(N1), gone, reports=(row,)).reports == {}
    assert before.report_row("d-other") is None


def test_the_view_is_of_now() -> None:
    """Rows and placement start from it."""
    again = restored(
        *enrolled(N1), slot_owners={Slot("web/web.1"): SlotOwner(node=NodeName("n1"), term=2)}
    )
    view = again.view(NOW)
    assert list(view.statuses) == ["n1"]
    assert again.slot_owners["web/web.1"].term == 2


def test_what_was_aborted_stays_so_after_a_restart() -> None:
    """Whatever was said later: the database keeps the last few words."""
    words = (
        builders.control(target=2, action="abort"),
        builders.control(version=2, target=2, action="resume"),
    )
    deployed = (builders.deployment(), builders.deployment(version=2, fallback=1))
    again = restored(*enrolled(N1), *(signed(each) for each in (*deployed, *words)))
    assert again.aborted == {"web": 2}
    assert again.cache.history.deployment("web", 1) == deployed[0]


SENT = {"web/web.1": NOW - 9_999.0}


def test_the_deadline_of_a_rollout_begins_anew_with_the_hub() -> None:
    """Nobody was heard while it was down."""
    memory = RolloutMemory(since=NOW, progress_at=NOW, is_timed=True, wave=1, changing=SENT)
    again = restored(rollouts={"web": RolloutRecord(version=2, memory=memory)})
    found = again.rollout_records["web"].memory
    assert (found.wave, found.is_timed, found.changing) == (1, False, SENT)
    assert found.is_rested


def test_busy_sites_do_not_push_out_what_a_quiet_ones_plan_rests_on() -> None:
    """Its devices would be sent each other's documents again."""
    here = restored(*enrolled(N1))
    here.add_own_document(builders.plan(N1, site="quiet"), "quiet", b"")
    for seq in range(1, state.PLAN_HISTORY_MAX + 10):
        here.add_own_document(builders.plan(seq=seq), str(seq), b"")
    assert "quiet" in here.plan_dependencies
    assert len(here.plan_dependencies) <= state.PLAN_HISTORY_MAX
