import pytest

from hub.api.connections import proxy_protocol

LONGEST = ":".join(["ffff"] * 8)


@pytest.mark.parametrize(
    ("shown", "meant"),
    [("::ffff:10.0.0.7", "10.0.0.7"), ("fe80::1%eth0", "fe80::1"), (LONGEST, LONGEST)],
)
def test_the_leader_learns_who_called(shown: str, meant: str) -> None:
    """However the follower's socket showed it."""
    said = proxy_protocol.encode_header((shown, 65535), (shown, 65535))
    assert (proxy_protocol.parse_client_address(said), len(said) <= proxy_protocol.LINE_MAX) == (
        meant,
        True,
    )


@pytest.mark.parametrize("said", [b"POST / HTTP/1.1\r\n", b"PROXY TCP4 me b 1 2\r\n"])
def test_anything_else_names_nobody(said: bytes) -> None:
    """Its connection is closed."""
    with pytest.raises(ValueError, match=r"invalid PROXY|not appear"):
        proxy_protocol.parse_client_address(said)
