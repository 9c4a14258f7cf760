"""The signals that a workload can name."""

from collections.abc import Mapping
from types import MappingProxyType

# signal(7), the numbers of x86 and Arm.
_SIGNALS = """
HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT
STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS
"""
_RTMIN, _RTMAX = 34, 64  # of glibc, and of musl but for one that it keeps
SIGNALS: Mapping[str, int] = MappingProxyType(
    {name: number for number, name in enumerate(_SIGNALS.split(), start=1)}
    | {"RTMIN": _RTMIN, "RTMAX": _RTMAX}
    | {f"RTMIN+{above}": _RTMIN + above for above in range(1, 16)}
    | {f"RTMAX-{below}": _RTMAX - below for below in range(1, 15)}
)
"""What a container may be stopped by: ``TERM`` → 15. systemd stops on ``RTMIN+3``."""
