"""Detects firmware under which systemd-boot cannot count boot attempts, such as an older U-Boot."""

from pathlib import Path

from edge.upgrades.releases import INITRD_COUNTS_FEATURE, LOADER_COUNTS_FEATURE

INITRD_MARKER = "loader/counted-by-initrd"
"""Exists if the initrd had to count the last trial (firmware-images/common/hooks/boot-counter)."""
UNCOUNTED_ENTRY = "tutti-a+3.conf"
"""The entry of a new card, which systemd-boot renames at the first boot if it can."""


def detect_features(esp: Path = Path("/efi")) -> tuple[str, ...]:
    """Return the feature that names what counts; nothing without an image's boot entries."""
    try:
        entries = [path.name for path in esp.glob("loader/entries/tutti-*.conf")]
        if UNCOUNTED_ENTRY in entries or (esp / INITRD_MARKER).exists():
            return (INITRD_COUNTS_FEATURE,)
    except OSError:
        return ()
    return (LOADER_COUNTS_FEATURE,) if entries else ()
