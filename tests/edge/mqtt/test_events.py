"""The truth value of a publish result."""

import pytest

from edge.mqtt.events import PublishResult


@pytest.mark.parametrize("delivery", PublishResult)
def test_only_an_accepted_publish_is_truthy(delivery):
    assert bool(delivery) == (delivery is PublishResult.ACCEPTED)
