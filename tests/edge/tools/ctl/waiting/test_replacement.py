"""What `edgectl node replace` waits for."""

import pytest

from edge.api.nodes import EncryptionRow, NodeRow
from edge.tools.ctl.waiting.replacement import device_wait_reason


def wait_reason(state, *, is_locked):
    encryption = EncryptionRow(is_locked=is_locked)
    row = NodeRow(name="e1", id="d-1", site="home", labels={}, state=state, encryption=encryption)
    return device_wait_reason("d-1", {}, [row])


@pytest.mark.parametrize("state", ["not ready", "ready", "cordoned"])
def test_a_locked_replacement_is_awaited_with_the_command_that_unlocks_it(state):
    assert "edgectl node unlock e1" in wait_reason(state, is_locked=True)


def test_an_unlocked_replacement_is_ready():
    assert not wait_reason("ready", is_locked=False)
