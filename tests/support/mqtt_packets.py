"""Encodes MQTT 3.1.1 packets, for a test sensor that is faster than any client library."""

CONNECT = b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x00\x00\x00"
PING_REQUEST = b"\xc0\x00"
PING_RESPONSE = b"\xd0\x00"


def publish(topic: str, payload: bytes, *, retain: bool = False) -> bytes:
    body = len(topic.encode()).to_bytes(2) + topic.encode() + payload
    header = [0x30 | retain]
    length = len(body)
    while length:
        length, digit = divmod(length, 128)
        header.append(digit | 128 if length else digit)
    return bytes(header) + body
