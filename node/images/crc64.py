"""CRC-64 (ISO 3309 polynomial), the checksum Podman stores for each image file.

Python has none, and a byte loop would take minutes per image. Here the data is one big
integer, and each step folds half of it into the rest, using ``x**64 = x**4 + x**3 + x +
1``, which stays true when both sides are squared.
"""

CRC_BITS = 64  # bits
ONES = (1 << CRC_BITS) - 1
TERMS = (60, 61, 63, 64)  # the shift of each polynomial term, counted from the lowest bit


def update(data: bytes, before: int = 0) -> int:
    """Return the running CRC; ``before`` is the CRC of the preceding data."""
    value = int.from_bytes(data, "little") ^ before ^ ONES
    left = 8 * len(data)
    while left:
        scale = _scale(left)
        size = min(left, TERMS[0] * scale)
        low = value & ((1 << size) - 1)
        for each in TERMS:
            value ^= low << (each * scale)
        value >>= size
        left -= size
    return value ^ ONES


def _scale(left: int) -> int:
    """Return the largest power of two by which ``left`` bits can be folded."""
    widest = (left + CRC_BITS) // (TERMS[0] + TERMS[-1])
    scale: int = 1 << max(0, widest.bit_length() - 1)
    return scale
