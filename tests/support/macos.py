"""Imitates macOS in a Python process on Linux, when installed as its ``sitecustomize``.

It removes the names that only Linux has, hides /proc and /sys, and translates the socket options of
macOS. It cannot show that macOS really behaves like this.
"""

import _socket
import ctypes
import errno
import os
import select
import selectors
import signal
import socket
import struct
import sys
import sysconfig
import time
import urllib.request  # noqa: F401 - on macOS it would import a module that Linux lacks

LINUX_ONLY_PREFIXES = {
    os: (
        "memfd_ MFD_ pidfd_ P_PIDFD eventfd EFD_ sched_getaff sched_setaff posix_fa POSIX_FADV "
        "fdatasync pipe2 O_TMPFILE O_PATH O_NOATIME getxattr setxattr listxattr removexattr "
        "splice copy_file_range getrandom getres setres waitid unshare setns"
    ),
    socket: (
        "TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK TCP_CORK TCP_INFO SO_PEERCRED SO_PASSCRED "
        "SO_MARK SO_PRIORITY AF_NETLINK AF_PACKET SOCK_CLOEXEC SOCK_NONBLOCK MSG_MORE"
    ),
    select: "epoll EPOLL",
    signal: "pidfd_ sigtimedwait sigwaitinfo SIGRT SIGPWR",
    time: "CLOCK_BOOTTIME CLOCK_TAI",
}
PEERCRED, KEEPIDLE = socket.SO_PEERCRED, socket.TCP_KEEPIDLE


def _hide_kernel_folders(function):
    def call(path, *args, **kwargs):
        _refuse_kernel_path(path)
        return function(path, *args, **kwargs)

    return call


def _refuse_kernel_path(path):
    if not isinstance(path, int) and f"{os.fsdecode(path or '')}/".startswith(("/proc/", "/sys/")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def _audit(event, arguments):
    if event in {"open", "os.listdir", "os.scandir"}:
        _refuse_kernel_path(arguments[0])


def _getsockopt(self, level, option, *size):
    if (level, option) != (0, 1):  # SOL_LOCAL, LOCAL_PEERCRED
        return _socket.socket.getsockopt(self, level, option, *size)
    credentials = _socket.socket.getsockopt(self, socket.SOL_SOCKET, PEERCRED, 12)
    _, uid, gid = struct.unpack("3i", credentials)
    return struct.pack("IIh16I", 0, uid, 1, gid, *[0] * 15)  # struct xucred


def imitate_macos():
    """Change this process for good."""
    sysconfig.get_config_vars()  # cached; its file name depends on the platform
    for module, prefixes in (*LINUX_ONLY_PREFIXES.items(), (_socket, LINUX_ONLY_PREFIXES[socket])):
        for name in dir(module):
            if name.startswith(tuple(prefixes.split())):
                delattr(module, name)
    selectors.DefaultSelector = selectors.PollSelector
    ctypes.CDLL.prctl = ctypes.CDLL.memfd_create = ctypes.CDLL.syscall = None
    ctypes.CDLL.ptrace = lambda *_: 0
    socket.socket.getsockopt, socket.TCP_KEEPALIVE = _getsockopt, KEEPIDLE
    os.stat, os.readlink = _hide_kernel_folders(os.stat), _hide_kernel_folders(os.readlink)
    sys.addaudithook(_audit)
    sys.platform = "darwin"


if __name__ == "sitecustomize":
    imitate_macos()
