"""What calls are about, read strictly: a device never half understands an order."""

import msgspec
import pytest

from edge.errors import WireError
from edge.remote import bodies
from edge.remote.bodies import ExecRequest, RestartRequest, TerminalSize

ASKED = ExecRequest(slot="web/web.1", command=("ls", "-l"), terminal=TerminalSize(columns=9))


def test_a_body_comes_out_as_it_went_in():
    """The device reads what was signed."""
    body = msgspec.json.encode(ASKED)
    assert bodies.decode_body(body, ExecRequest) == ASKED
    assert bodies.slot_of(body.decode()) == "web/web.1"


@pytest.mark.parametrize(
    "body",
    [
        "",
        "{}",
        '{"slot":"../web"}',
        '{"slot":"web/web.1","force":true}',
        '{"slot":"web/web.1","slot":7}',
        "[" * 5000,
    ],
)
def test_another_shape_is_refused(body):
    """With a sentence for the operator."""
    with pytest.raises(WireError, match="cannot"):
        bodies.decode_body(body, RestartRequest)


@pytest.mark.parametrize("body", ["", "{}", '{"slot":"x"}', "[" * 5000])
def test_a_body_without_a_replica_is_refused(body):
    """Nobody could say whether it is allowed."""
    with pytest.raises(WireError, match="target container"):
        bodies.slot_of(body)
