"""Has a command done by the `edgectl` that stands by.

Every command pays for what is imported here: nothing that Python has not loaded anyway,
until somebody else is at work.
"""

import _socket
import os
import sys
from collections.abc import Sequence

SOCKET = "standby.sock"
COMMANDS = frozenset(
    {"delete", "deploy", "describe", "diff", "get", "plan", "ps", "why"}
)
"""Those that somebody types often, and that start no other programs."""
KINDS = ("PYTHON", "LD_", "MALLOC_", "OPENSSL_")
"""Variables that a program heeds when it starts; `agent.start` passes them on."""
NAMESPACES = "cgroup", "mnt", "net", "pid", "user", "uts"
OWN_FILES = b"/dev/fd/", b"/proc/self/", b"/proc/thread-self/"
"""Names for what one process has open, as a shell's `<(…)` makes them."""
CREDENTIALS = 12
"""Bytes: of a process, its user and its group (``struct ucred`` of Linux)."""
TAKES, TAKES_WITHIN = b"+", 2.0  # seconds, in which it may still be loading
SIZE = 4
"""Bytes that say how long the rest is."""
KILLED = 128
"""A shell adds the signal to it."""


def beginning() -> str:
    """Return all that a program is given when it starts and cannot change later."""
    known = os.environ.items()
    with open("/proc/self/limits", "rb") as file:  # noqa: PTH123 - see below
        limits = file.read()
    return repr(
        (
            sys.executable,
            sys.getfilesystemencoding(),
            sorted((k, v) for k, v in known if k.startswith(KINDS)),
            # Loading pathlib would take as long as all of this.
            [os.readlink(f"/proc/self/ns/{each}") for each in NAMESPACES],  # noqa: PTH115
            os.stat("/").st_ino,  # noqa: PTH116
            (os.getuid(), os.getgid(), os.getgroups()),
            limits,
            os.getpriority(os.PRIO_PROCESS, 0),
        )
    )


def path() -> str:
    """Return where one stands by for this user and this home."""
    known = os.environ.get
    config = known("XDG_CONFIG_HOME") or f"{known('HOME')}/.config"
    folder = known("EDGE_HOME") or f"{known('XDG_RUNTIME_DIR') or config}/tutti"
    return f"{folder}/{SOCKET}"


def run(words: Sequence[str]) -> None:
    """Have a command done, and end as it ends; return where nobody stands by for it."""
    streams = sys.stdin, sys.stdout, sys.stderr
    if not words or words[0] not in COMMANDS or None in streams:
        return
    peer = _socket.socket(_socket.AF_UNIX, _socket.SOCK_STREAM)
    peer.settimeout(TAKES_WITHIN)
    try:
        peer.connect(path())
        if not _is_ours(peer) or not _is_handed_over(peer, words):
            return
    except OSError:
        return
    os._exit(_wait(peer))


def _is_ours(peer: _socket.socket) -> bool:
    found = peer.getsockopt(_socket.SOL_SOCKET, _socket.SO_PEERCRED, CREDENTIALS)
    return int.from_bytes(found[4:8], sys.byteorder) == os.getuid()


def _is_handed_over(peer: _socket.socket, words: Sequence[str]) -> bool:
    """Tell the other what was typed, and where; return whether it does it."""
    umask = os.umask(0o77)
    os.umask(umask)
    streams = sys.stdin, sys.stdout, sys.stderr
    told = (
        os.fsencode(beginning()),
        str(umask).encode(),
        *(f"{each.encoding} {each.errors}".encode() for each in streams),
        str(len(words)).encode(),
        *map(os.fsencode, words),
        *(key + b"=" + value for key, value in os.environb.items()),
    )
    said = b"\0".join(told)
    if any(each in said for each in OWN_FILES) or _asks_elsewhere():
        return False
    here = os.open(".", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    descriptors = b"".join(e.to_bytes(4, sys.byteorder) for e in (0, 1, 2, here))
    rights = (_socket.SOL_SOCKET, _socket.SCM_RIGHTS, descriptors)
    peer.sendmsg([len(said).to_bytes(SIZE, "big")], [rights])
    os.close(here)
    while said:
        said = said[peer.send(said) :]
    return peer.recv(1) == TAKES


def _asks_elsewhere() -> bool:
    """Return whether a passphrase is asked for at a terminal that is not our stdin.

    Only this process can open it.
    """
    if os.isatty(0):
        return False
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY))
    except OSError:
        return False
    return True


def _wait(peer: _socket.socket) -> int:
    """Return the exit code once there is one; what stops us stops the command."""
    import signal  # the command has begun meanwhile

    peer.settimeout(None)

    def pass_on(number: int, _frame: object) -> None:
        if number != signal.SIGTSTP:
            peer.send(bytes([number]))
            return
        peer.send(bytes([signal.SIGSTOP]))  # the other has no terminal to heed a TSTP
        os.kill(os.getpid(), signal.SIGSTOP)
        peer.send(bytes([signal.SIGCONT]))

    try:
        for each in (signal.SIGINT, signal.SIGTSTP):
            if signal.getsignal(each) != signal.SIG_IGN:
                signal.signal(each, pass_on)
        said = peer.recv(1)
    except (KeyboardInterrupt, OSError):  # it ends with the connection
        said = b""
    return said[0] if said else KILLED + signal.SIGTERM
