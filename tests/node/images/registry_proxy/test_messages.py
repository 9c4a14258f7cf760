"""What the daemon learns of a registry's refusal."""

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
from node.images.registry_proxy.messages import CloseImage, ImageReady, ServeImage


def test_each_line_says_what_was_written() -> None:
    """One message, one line."""
    order = ServeImage(id="a", registry="r", repository="web", manifest="sha256:b")
    for told in (order, CloseImage(id="a")):
        assert messages.decode_request(messages.encode(told)) == told
    offer = ImageReady(id="a", source="127.0.0.1:1/tutti/a", needed=1)
    assert messages.decode_message(messages.encode(offer)) == offer
    assert messages.encode(offer).count(b"\n") == 1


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
def test_podman_may_know_a_way_in_where_we_do_not(error: EdgeError, is_locked_out: bool) -> None:
    """Somebody logged in on the device itself, years ago."""
    assert messages.pull_error("a", error).is_locked_out is is_locked_out


def test_only_a_registry_asks_to_be_left_alone() -> None:
    """What broke may be tried again by our own pace."""
    asked = messages.pull_error("a", TemporaryError("busy", retry_after=60.0))
    broken = messages.pull_error("a", Unreachable("away", retry_after=60.0))
    assert (asked.retry_after, broken.retry_after) == (60.0, 0.0)
