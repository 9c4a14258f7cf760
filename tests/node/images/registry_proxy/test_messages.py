"""The messages between the daemon and its registry proxy."""

import pytest

from edge.errors import (
    EdgeError,
    RequestError,
    RuntimeFailure,
    TemporaryError,
    TrustError,
    Unreachable,
    WireError,
)
from node.images.registry_proxy import messages
from node.images.registry_proxy.messages import (
    ImageReady,
    ServeImageRequest,
    StopServingRequest,
)


def test_messages_round_trip_as_one_line() -> None:
    request = ServeImageRequest(id="a", registry="r", repository="web", manifest="sha256:b")
    for message in (request, StopServingRequest(id="a")):
        assert messages.decode_request(messages.encode_message(message)) == message
    ready = ImageReady(id="a", source="127.0.0.1:1/tutti/a", needed=1)
    assert messages.decode_message(messages.encode_message(ready)) == ready
    assert messages.encode_message(ready).count(b"\n") == 1


@pytest.mark.parametrize(
    ("error", "is_locked_out"),
    [
        (RequestError(401, "login-needed", "log in"), True),
        (RequestError(404, "not-found", "gone"), False),
        (TrustError("certificate-chain", "self-signed"), True),
        (Unreachable("no TLS there"), True),
        (WireError("garbage"), True),
        (TemporaryError("busy", retry_after=60.0), False),
        (RuntimeFailure("the disk is filling up"), False),
    ],
)
def test_access_errors_are_marked_as_locked_out(error: EdgeError, is_locked_out: bool) -> None:
    """Podman may have a local login that works."""
    assert messages.exception_to_pull_error("a", error).is_locked_out is is_locked_out


def test_only_the_registry_sets_retry_after() -> None:
    asked = messages.exception_to_pull_error("a", TemporaryError("busy", retry_after=60.0))
    broken = messages.exception_to_pull_error("a", Unreachable("away", retry_after=60.0))
    assert (asked.retry_after, broken.retry_after) == (60.0, 0.0)
