"""Executes dnsmasq without CAP_NET_RAW. Arguments: the program, its process name, its options.

dnsmasq parses packets from the LAN, and needs no raw sockets. Also, a daemon can adopt only
processes whose capabilities it has itself, and after a rollback it may lack this one.

setpriv would need CAP_SETPCAP, and ctypes would cost the daemon half a megabyte.
"""

import ctypes
import os
import sys

CAPABILITY_VERSION_3 = 0x20080522
CAP_NET_RAW = 13
SET_COUNT = 3  # effective, permitted and inheritable


def drop_raw_sockets() -> None:
    """Drop the capability. The unit's ``NoNewPrivileges=`` keeps `exec` from restoring it."""
    libc = ctypes.CDLL(None, use_errno=True)
    header = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION_3, 0)
    words = (ctypes.c_uint32 * (2 * SET_COUNT))()  # the low word of each set comes first
    if libc.capget(header, words):
        raise OSError(ctypes.get_errno(), "capget failed")
    for index in range(SET_COUNT):
        words[index] &= ~(1 << CAP_NET_RAW)
    if libc.capset(header, words):
        raise OSError(ctypes.get_errno(), "capset failed")


if __name__ == "__main__":
    drop_raw_sockets()
    os.execv(sys.argv[1], sys.argv[2:])  # noqa: S606 - the daemon names the program
