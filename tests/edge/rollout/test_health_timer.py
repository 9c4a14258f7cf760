"""The timer for uninterrupted health."""

from edge.rollout.health_timer import HealthTimer

RUNNING = HealthTimer().observe(0.0, is_healthy=True, process=7)


def test_time_counts_from_the_first_healthy_check():
    timer = RUNNING.observe(9.0, is_healthy=True, process=7)
    assert not timer.has_passed(10, 9.9)
    assert timer.has_passed(10, 10.0)


def test_a_restart_resets_the_timer():
    assert RUNNING.observe(9.0, is_healthy=True, process=8).since == 9.0


def test_an_unhealthy_process_never_passes():
    assert not RUNNING.observe(9.0, is_healthy=False, process=7).has_passed(0, 99.0)
