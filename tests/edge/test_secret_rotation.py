"""The rotation states that devices report in a replica's reason."""

import pytest

from edge import secret_rotation


@pytest.mark.parametrize(
    ("reason", "state"),
    [
        ("secret rotation pending: x", "waiting"),
        ("secret rotation in progress: x", "baking"),
        ("secret rotation failed: x", "failed"),
        ("unhealthy: secret rotation failed: x", None),
    ],
)
def test_hub_understands_the_prefixes_that_released_devices_send(reason, state):
    assert secret_rotation.parse_state(reason) == state
