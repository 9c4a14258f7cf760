"""Finds out whether this device has the zstd library, which packs need."""

import importlib.util
import sys
from functools import cache

PACKS_FEATURE = "packs"
"""The feature that a device reports if it can read packs."""


@cache
def can_read_packs() -> bool:
    """Return whether the zstd library is installed, without importing it."""
    try:
        name = "_zstd" if sys.version_info >= (3, 14) else "backports.zstd"
        return importlib.util.find_spec(name) is not None
    except ImportError:
        return False
