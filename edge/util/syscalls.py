"""Linux system calls that some builds of Python lack.

A Python that was built for old systems, such as conda's, has no pidfd or memfd functions. On such
a build, these functions call the C library instead.
"""

import os
import signal
lazy import ctypes

PIDFD_SEND_SIGNAL, PIDFD_OPEN = 424, 434
"""The numbers of the system calls, which the C library has wrapped only since glibc 2.36."""
MFD_CLOEXEC = 1
MAX_PID = 2**31 - 1


def pidfd_open(pid: int) -> int:
    """Return a file descriptor for a process (a pidfd).

    Unlike a PID, it never comes to refer to another process.
    """
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    if abs(pid) > MAX_PID:  # truncating it would name another process
        raise OverflowError(f"{pid} is too large for a process ID")
    return call_libc("syscall", PIDFD_OPEN, pid, 0)


def pidfd_send_signal(descriptor: int, number: int) -> None:
    """Send a signal to a process, given its file descriptor from `pidfd_open`."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(descriptor, number)
    else:
        call_libc("syscall", PIDFD_SEND_SIGNAL, descriptor, number, 0, 0)


def memfd_create(name: str) -> int:
    """Create a file in memory, and return its file descriptor.

    Child processes do not inherit the descriptor.
    """
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    return call_libc("memfd_create", name.encode(), MFD_CLOEXEC)


def syncfs(descriptor: int) -> None:
    """Write everything in a file's file system to disk."""
    call_libc("syncfs", descriptor)


def call_libc(function: str, *arguments: int | bytes) -> int:
    """Call a function of the C library; raise `OSError` if its result is negative."""
    words = (ctypes.c_long(each) if isinstance(each, int) else each for each in arguments)
    result: int = getattr(ctypes.CDLL(None, use_errno=True), function)(*words)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
