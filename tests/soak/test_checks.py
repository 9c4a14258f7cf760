from dataclasses import replace

import pytest

from tests.soak import checks
from tests.soak.observations import (
    DATAGRAMS,
    MESSAGES,
    ROWS,
    Attempt,
    Audit,
    Connection,
    Diagnosis,
    Observations,
    Placement,
    ServerReport,
    Takeover,
)

NOW = 400
SERVER = ("n1", "db/postgres.1")
STARTED = ServerReport(1, "started", "old", *SERVER)
REPLACEMENT = ServerReport(20, "started", "new", *SERVER)


def attempts(failing=range(0)):
    """Return one attempt a second; those in ``failing`` fail."""
    return [Attempt(at, at, str(at), "refused" * (at in failing)) for at in range(NOW + 1)]


def healthy(**changes):
    """Return a run in which everything worked, with some observations replaced."""
    seen = Observations(
        attempts={(work, "c1"): attempts() for work in (ROWS, MESSAGES, DATAGRAMS)},
        connections=[Connection("c1", NOW)],
        audits=[Audit(ROWS, frozenset())],
        reports=[STARTED],
        seamless=[(100, 110)],
        placements=[Placement(NOW - 40, (SERVER,)), Placement(NOW, (SERVER,))],
        diagnoses=[Diagnosis(NOW, (), ())],
        resources=[{("n1", "containers"): 5}] * 3,
    )
    return replace(seen, **changes)


def failing(work, seconds, **changes):
    seen = healthy(**changes)
    seen.attempts[work, "c1"] = attempts(seconds)
    return seen


def failed_checks(seen):
    return {each for each in checks.CHECKS if list(each(seen))}


def test_a_healthy_run_passes():
    assert checks.violations(healthy()) == []


@pytest.mark.parametrize(
    ("is_displaced", "alerts", "is_failure"),
    [
        (False, (), True),
        (False, ("data-left-behind",), True),
        (True, ("flapping",), True),
        (True, ("data-left-behind",), False),
    ],
)
def test_data_may_be_missing_only_while_moved_and_with_an_alert(is_displaced, alerts, is_failure):
    seen = healthy(audits=[Audit(ROWS, frozenset("7"), is_displaced, alerts)])
    assert failed_checks(seen) == ({checks.check_data} if is_failure else set())


def after_takeover(missing, diverged, **changes):
    """Return a run whose database was lost at 100, with a copy that lacked at most 10 s."""
    takeover = Takeover(100, 10.0, frozenset(missing), frozenset(diverged))
    return healthy(**{"audits": [Audit(ROWS, takeover.missing)], "takeovers": [takeover]} | changes)


@pytest.mark.parametrize(
    ("missing", "diverged", "is_failure"),
    [
        ((), (), False),
        (("90", "100"), ("89", "90", "100"), False),
        (("89", "100"), ("89", "90", "100"), True),  # older than reported
        (("90", "100"), ("89", "90"), True),  # not in the diverged volume
    ],
)
def test_a_takeover_may_lose_only_recent_rows_that_have_diverged(missing, diverged, is_failure):
    seen = after_takeover(missing, diverged)
    assert failed_checks(seen) == ({checks.check_data} if is_failure else set())


@pytest.mark.parametrize(
    "audit", [Audit(ROWS, frozenset({"95", "96"})), Audit(MESSAGES, frozenset({"95"}))]
)
def test_a_takeover_excuses_no_other_loss(audit):
    seen = after_takeover(["95"], ["95", "96"], audits=[audit])
    assert failed_checks(seen) == {checks.check_data}


def test_an_open_connection_that_misses_rows_fails():
    assert failed_checks(healthy(connections=[Connection("c1", 300)])) == {checks.check_connections}


def test_a_connection_that_was_reset_passes():
    assert not failed_checks(healthy(connections=[Connection("c1", 300, ended_at=305)]))


def test_a_connection_may_be_silent_while_no_rows_are_written():
    assert not failed_checks(failing(ROWS, range(301, 395), connections=[Connection("c1", 300)]))


@pytest.mark.parametrize(
    "placements",
    [
        [],
        [Placement(NOW - 10, (SERVER,)), Placement(NOW, (SERVER,))],
        [Placement(NOW - 40, None), Placement(NOW, (SERVER,))],
        [Placement(NOW - 40, None), Placement(NOW, None)],
    ],
)
def test_clients_and_stops_get_time_after_the_replicas_recover(placements):
    pending = {"connections": [Connection("c1", 300)], "reports": [STARTED, REPLACEMENT]}
    assert not failed_checks(healthy(placements=placements, **pending))


def test_a_udp_sender_that_stays_unheard_fails():
    assert failed_checks(failing(DATAGRAMS, range(360, 401))) == {checks.check_connections}
    assert not failed_checks(failing(DATAGRAMS, range(360, 399)))


def test_a_daemon_restart_must_not_be_noticed():
    ended = healthy(connections=[Connection("c1", 104, ended_at=105)])
    assert failed_checks(ended) == {checks.check_connections}
    assert failed_checks(failing(ROWS, [105])) == {checks.check_connections}


def test_a_container_that_was_replaced_without_a_shutdown_fails():
    assert failed_checks(healthy(reports=[STARTED, REPLACEMENT])) == {checks.check_stops}


@pytest.mark.parametrize("kind", ["stopped", "exited"])
def test_a_container_that_reported_its_end_passes(kind):
    end = replace(STARTED, at=19, kind=kind)
    assert not failed_checks(healthy(reports=[STARTED, end, REPLACEMENT, REPLACEMENT]))


@pytest.mark.parametrize(
    ("boot", "is_excused"), [(("n1", 9), True), (("n2", 9), False), (("n1", 0), False)]
)
def test_a_power_cut_excuses_only_the_containers_that_it_ended(boot, is_excused):
    seen = healthy(reports=[STARTED, REPLACEMENT], boots=[boot])
    assert failed_checks(seen) == (set() if is_excused else {checks.check_stops})


@pytest.mark.parametrize(
    ("problems", "alerts", "is_reported"),
    [
        (("n1 is down",), ("device-gone",), True),
        ((), ("device-gone",), False),
        (("n1 is down",), (), False),
        (("n1 is down",), ("flapping", "data-left-behind"), False),
    ],
)
def test_doctor_and_an_alert_must_report_a_long_outage(problems, alerts, is_reported):
    seen = failing(MESSAGES, range(200, 300), diagnoses=[Diagnosis(295, problems, alerts)])
    assert failed_checks(seen) == (set() if is_reported else {checks.check_alerts})


def test_doctor_may_see_the_recovery_before_the_clients():
    diagnoses = [Diagnosis(295, (), (), duration=4)]
    assert not failed_checks(failing(MESSAGES, range(200, 300), diagnoses=diagnoses))


def test_a_short_outage_needs_no_alert():
    assert not failed_checks(failing(ROWS, range(220, 300), diagnoses=[Diagnosis(295, (), ())]))


def test_work_of_another_client_is_no_outage():
    seen = failing(ROWS, range(200, 401))
    seen.attempts[ROWS, "c2"] = attempts()
    assert not failed_checks(seen)


@pytest.mark.parametrize(("problems", "alerts"), [(("n1 is down",), ()), ((), ("device-gone",))])
def test_doctor_and_the_alerts_must_go_quiet(problems, alerts):
    diagnoses = [Diagnosis(NOW, problems, alerts)]
    assert failed_checks(healthy(diagnoses=diagnoses)) == {checks.check_alerts}
    assert not failed_checks(failing(ROWS, [300], diagnoses=diagnoses))


@pytest.mark.parametrize("metric", checks.GROWTH_ALLOWED)
def test_steady_growth_fails_and_a_peak_does_not(metric):
    step = checks.GROWTH_ALLOWED[metric]

    def samples(*steps):
        return healthy(resources=[{("n1", metric): each * step} for each in steps])

    assert failed_checks(samples(1, 2, 3, 4, 5, 6)) == {checks.check_growth}
    assert not failed_checks(samples(1, 2, 9, 2, 1, 9))


def test_replicas_that_move_are_no_growth():
    samples = [{("n1", "containers"): n, ("n2", "containers"): 20 - n} for n in (0, 10, 20)]
    assert not failed_checks(healthy(resources=samples))


def test_a_restart_does_not_hide_the_leak_of_a_process():
    leaking = [{("process 1", "open_files"): count} for count in (20, 30, 40)]
    restarted = [{("process 2", "open_files"): 20}] * 3
    assert failed_checks(healthy(resources=leaking + restarted)) == {checks.check_growth}
