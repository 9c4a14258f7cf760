"""A call that loses its connection says what may go on at the device."""

from types import SimpleNamespace

import pytest

from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import call_client
from edge.tools.ctl.remote.stream import DeviceStream
from node.remote.handlers import HANDLERS

UNCHANGING_CALLS = {
    *("copy-out", "describe", "image-out", "journal", "log", "logs", "reach", "volumes"),
    *(
        "volume-backup",
        "unlock-request",
        "volume-browse",
        "volume-read",
        "volume-out",
        "volume-save",
        "volume-test-backup",
        "port-forward",
        "ssh",
    ),
}
SELF_REVERTING_CALLS = {"network-trial", "network-check"}


def test_every_call_that_changes_something_has_a_note():
    assert call_client.IF_INTERRUPTED.keys() == (
        HANDLERS.keys() - UNCHANGING_CALLS - SELF_REVERTING_CALLS
    )


def test_the_note_replaces_the_advice_to_try_again():
    def receive(_wait):
        raise CommandExit(ExitCode.UNREACHABLE, "the device has reconnected; try again")

    closing = dict.fromkeys(("close_sender", "close_receiver"), lambda: None)
    transport = SimpleNamespace(
        node="n1", round_trip=0.0, device_round_trip=0.0, receive=receive, **closing
    )
    stream = DeviceStream(None, transport)
    stream.if_interrupted = "it may go on"
    with pytest.raises(CommandExit, match=r"reconnected; it may go on$") as caught:
        stream.take(10)
    assert caught.value.code == ExitCode.UNREACHABLE
