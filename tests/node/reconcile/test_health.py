"""Health verdicts and the scheduling of probes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.model import Health
from node.reconcile import health
from node.reconcile.backoff import RestartRecord
from node.reconcile.health import ProbeState
from tests.support import builders as a
from tests.support.replicas import HEALTH

CHECK = Health(tcp=":80", every=1.0, fail_after=3)
LATE = Health(tcp=":80", every=1.0, fail_after=1, start_period=10.0)


def probed(check: Health, *outcomes: str) -> ProbeState:
    """Return the state after probes with these results, starting at second 100."""
    probe = health.initial_state(100.0, check)
    for outcome in outcomes:
        probe = health.record_result(probe, check, probe.next_at, outcome)
    return probe


def test_initial_verdict_is_starting():
    assert probed(CHECK).verdict == "starting"


def test_first_success_makes_it_healthy():
    probe = probed(CHECK, "")
    assert (probe.verdict, probe.next_at) == ("healthy", 101.0)


def test_probes_with_the_same_interval_are_aligned():
    """A small device wakes up once for all of them."""
    first, second = (
        health.record_result(health.initial_state(at, CHECK), CHECK, at, "")
        for at in (100.1, 100.4)
    )
    assert first.next_at == second.next_at


def test_probes_run_quickly_until_the_first_success():
    times = [round(probed(CHECK, *["no"] * n).next_at - 100, 2) for n in range(7)]
    assert times == [0.05, 0.15, 0.35, 0.75, 1.55, 2.55, 3.55]


def test_quick_probes_do_not_fail_it_sooner():
    probe = health.initial_state(100.0, CHECK)
    while probe.verdict == "starting":
        failed_at = probe.next_at
        probe = health.record_result(probe, CHECK, failed_at, "no")
    assert failed_at >= 100.0 + 3 * CHECK.every


def test_consecutive_failures_make_it_unhealthy():
    two, three = probed(CHECK, "", "a", "b"), probed(CHECK, "", "a", "b", "c")
    assert (two.verdict, three.verdict) == ("healthy", "unhealthy")
    assert three.reason == "c"


def test_success_resets_the_failure_count():
    assert probed(CHECK, "", "a", "b", "", "c", "d").verdict == "healthy"


def test_one_success_makes_it_healthy_again():
    assert probed(CHECK, "", "a", "b", "c", "").verdict == "healthy"


def test_failures_in_the_start_period_do_not_count():
    probe = health.initial_state(100.0, LATE)
    for now in (101.0, 105.0, 110.5):
        probe = health.record_result(probe, LATE, now, "no")
    assert probe.verdict == "starting"
    assert health.record_result(probe, LATE, 111.0, "no").verdict == "unhealthy"


@given(st.lists(st.booleans(), max_size=40))
def test_never_unhealthy_without_enough_consecutive_failures(outcomes):
    probe = probed(CHECK, *("" if good else "no" for good in outcomes))
    if probe.verdict == "unhealthy":
        assert not any(outcomes[-CHECK.fail_after :])


@given(st.lists(st.booleans(), max_size=40))
def test_healthy_replica_is_probed_at_the_signed_interval(outcomes):
    probe = probed(CHECK, "", *("" if good else "no" for good in outcomes))
    after = health.record_result(probe, CHECK, probe.next_at, "")
    assert after.next_at - probe.next_at == pytest.approx(CHECK.every)


def test_health_sample_prefers_the_probes_reason():
    status = a.status("web/web.1", 2, healthy=False)
    assert not health.health_sample(status, RestartRecord(), None).has_begun
    probe = replace(health.initial_state(0.0, HEALTH), verdict="unhealthy", reason="answered 500")
    record = RestartRecord(process_key="x", failures=1, restarts=3, problem="ended")
    sample = health.health_sample(status, record, probe)
    assert (sample.has_begun, sample.is_unhealthy, sample.failures) == (True, True, 3)
    assert sample.reason == "answered 500"
    assert health.health_sample(status, record, None).reason == "ended"


def test_replica_that_never_passed_gets_a_start_period_hint():
    slow = health.unhealthy_reason(probed(LATE, "cannot connect"), LATE)
    assert slow.startswith("unhealthy: cannot connect; if it needs longer to start")
    assert "raise health.start_period (10 s now)" in slow
    assert "start_period (none now)" in health.unhealthy_reason(probed(CHECK, "no"), CHECK)
    broken = probed(CHECK, "", "cannot connect")
    assert health.unhealthy_reason(broken, CHECK) == "unhealthy: cannot connect"


def test_start_interval_paces_the_probes_of_a_first_start_only():
    check = Health(tcp=":80", every=10.0, start_period=3.0, start_interval=2.0)
    probe, times = health.initial_state(0.0, check, is_first_start=True), []
    for _ in range(4):
        times.append(probe.next_at)
        probe = health.record_result(probe, check, probe.next_at, "no")
    assert times == [2.0, 4.0, 14.0, 24.0]
    assert health.initial_state(0.0, check).next_at == health.FIRST_PROBE_DELAY
