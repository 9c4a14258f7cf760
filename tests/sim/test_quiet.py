"""A lossy network and a busy CPU cause no false failure detection.

These simulations are short; those of `./dev sim-quiet` last an hour.
"""

from edge.sim.results import runner
from edge.sim.scenario import generators

LASTS = 120.0


def test_a_slow_network_causes_no_false_failure_detection() -> None:
    """20 % loss, 50 to 250 ms, one device with stalls of 300 ms."""
    result = runner.run_healthy_scenario(generators.healthy_scenario(11, LASTS))
    assert result.problems == ()
