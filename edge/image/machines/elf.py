"""Which libraries a program loads, read from its file: it may not run on this machine.

Source: elf(5), for 64 bits and little-endian.
"""

import struct

MAGIC = b"\x7fELF\x02\x01"
HEADER = struct.Struct("<40xQ12xH")  # where the sections are, and how many
SECTION = struct.Struct("<4xI16xQQI20x")  # kind, place, size, section with its texts
DYNAMIC, NEEDED = 6, 1


def libraries(content: bytes) -> tuple[str, ...]:
    """Return names such as ``libc.so.6``; none for what is no program."""
    if not content.startswith(MAGIC):
        return ()
    start, count = HEADER.unpack_from(content)
    sections = [*SECTION.iter_unpack(content[start : start + count * SECTION.size])]
    places = (
        sections[texts][1] + value
        for kind, at, size, texts in sections
        if kind == DYNAMIC
        for tag, value in struct.iter_unpack("<qQ", content[at : at + size])
        if tag == NEEDED
    )
    return tuple(content[at : content.index(0, at)].decode() for at in places)
