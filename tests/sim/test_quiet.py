"""A bad network and a busy processor are no death.

The worlds here are short; those of `./dev sim-quiet` last an hour.
"""

from edge.sim.results import runner
from edge.sim.scenario import generators

LASTS = 120.0


def test_slow_network_is_never_taken_for_a_death() -> None:
    """20 % loss, 50 to 250 ms, one device with stalls of 300 ms."""
    found = runner.run_quiet_scenario(generators.quiet_scenario(11, LASTS))
    assert found.problems == ()
