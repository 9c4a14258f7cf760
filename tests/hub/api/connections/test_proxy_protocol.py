import pytest

from hub.api.connections import proxy_protocol

LONGEST = ":".join(["ffff"] * 8)


@pytest.mark.parametrize(
    ("address", "expected"),
    [("::ffff:10.0.0.7", "10.0.0.7"), ("fe80::1%eth0", "fe80::1"), (LONGEST, LONGEST)],
)
def test_header_carries_the_normalised_client_address(address: str, expected: str) -> None:
    header = proxy_protocol.encode_header((address, 65535), (address, 65535))
    assert (
        proxy_protocol.parse_client_address(header),
        len(header) <= proxy_protocol.HEADER_MAX_BYTES,
    ) == (
        expected,
        True,
    )


@pytest.mark.parametrize("header", [b"POST / HTTP/1.1\r\n", b"PROXY TCP4 me b 1 2\r\n"])
def test_rejects_an_invalid_header(header: bytes) -> None:
    with pytest.raises(ValueError, match=r"invalid PROXY|not appear"):
        proxy_protocol.parse_client_address(header)
