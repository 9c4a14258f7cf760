"""Whether a copy starts after a power cut of the whole site, in which the primary stays dead."""

import pytest
from msgspec.structs import replace

from edge.tools.sim.scenario.faults import SimFault
from node.lease import protocol
from node.lease.protocol import LeaseGranted, LeaseRequest
from tests.sim.data_helpers import SYNC_LAG, database, fault, missing_rows, run_site, running

OUTAGE = 3600.0


def after_power_cut(*earlier, at=50.0, failover="strict"):
    back = at + OUTAGE
    cuts = [SimFault(kind="kill", node=each, at=at, until=back) for each in ("n2", "n3")]
    faults = (*earlier, *cuts, SimFault(kind="kill", node="n1", at=at))
    return run_site(database(failover, max_lag=30.0), *faults, until=back + 390.0, devices=3)


def test_current_strict_copy_starts_whatever_its_age():
    assert min(missing_rows(after_power_cut()), default=50.0) >= 50.0 - SYNC_LAG


@pytest.mark.long
def test_copy_that_was_behind_waits_and_full_voters_stop_no_replica():
    full = [fault("full", f"{each}@30s-100s") for each in ("n2", "n3")]
    simulation = after_power_cut(*full, at=90.0)
    (run,) = simulation.container_runs
    assert run.ended_at == pytest.approx(90.0)


@pytest.mark.long
def test_restored_standby_waits():
    disk = (fault("save-disk", "n2@50s"), fault("restore-disk", "n2@120s-130s"))
    manifest = database("strict", max_lag=30.0)
    assert not running(run_site(manifest, *disk, fault("kill", "n1@120s"), until=520, devices=3))


@pytest.mark.long
def test_available_copy_waits_beyond_max_lag():
    assert not running(after_power_cut(failover="available"))


@pytest.mark.long
@pytest.mark.parametrize("old_kind", [LeaseRequest, LeaseGranted])
def test_copy_waits_if_the_holder_or_a_voter_sends_no_notes(monkeypatch, old_kind):
    encode = protocol.encode

    def encode_without_note(message):
        is_old = isinstance(message, old_kind)
        return encode(replace(message, copy_note=None) if is_old else message)

    monkeypatch.setattr(protocol, "encode", encode_without_note)
    assert not running(after_power_cut())
