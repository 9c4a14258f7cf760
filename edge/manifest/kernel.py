"""Validates Linux capabilities, signals, ulimits and sysctls in a manifest.

Unknown names are rejected here, where the operator sees the error, and not later on a
device. Sources: capabilities(7) up to Linux 6.12, setrlimit(2).
"""

import re

from edge import model
from edge.manifest import scalars
from edge.manifest.scalars import invalid_value_error, quote_value
from edge.util.text_utils import closest_match

_ULIMITS = """
core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime
sigpending stack
"""
_SYSCTL = (
    r"(?a)(?:net|fs\.mqueue)(?:\.[A-Za-z0-9_-]+)+"
    r"|kernel\.(?:msgmax|msgmnb|msgmni|sem|shmall|shmmax|shmmni|shm_rmid_forced)"
)
LINUX_CAPABILITY_NAMES = frozenset(model.CAPABILITIES)
LINUX_SIGNAL_NAMES = frozenset(f"SIG{name}" for name in model.SIGNALS)
ULIMIT_NAMES = frozenset(_ULIMITS.split())
ULIMIT_UNLIMITED = -1
ULIMIT_MAX = 2**53 - 1


def parse_capability(value: object) -> str:
    """Return a capability in upper case without ``CAP_``."""
    word = scalars.parse_text(value).upper().removeprefix("CAP_")
    if word == "ALL":
        raise invalid_value_error(value, "list each capability that the workload needs")
    return _require(word, LINUX_CAPABILITY_NAMES, value, "a Linux capability such as NET_ADMIN")


def parse_root_capability(value: object) -> str:
    """Return a capability that Podman can give to root alone: one of its defaults."""
    word = parse_capability(value)
    if word not in model.ROOT_CAPABILITIES:
        raise invalid_value_error(value, "it is not a default of Podman; list it in `capabilities`")
    return word


def parse_signal(value: object) -> str:
    """Return a signal's name in upper case with ``SIG``."""
    word = "SIG" + scalars.parse_text(value).upper().removeprefix("SIG")
    return _require(word, LINUX_SIGNAL_NAMES, value, "a signal such as SIGTERM")


def parse_ulimit_name(value: object) -> str:
    """Return a ulimit name, spelled as in Docker."""
    word = scalars.parse_text(value)
    return _require(word, ULIMIT_NAMES, value, f"one of {', '.join(sorted(ULIMIT_NAMES))}")


def parse_ulimit(value: object) -> int:
    """Return a ulimit value; -1 means unlimited."""
    return scalars.int_parser(ULIMIT_UNLIMITED, ULIMIT_MAX)(value)


def parse_sysctl_name(value: object) -> str:
    """Return the name of a sysctl; only namespaced (per-container) ones are valid."""
    text = scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    if not re.fullmatch(_SYSCTL, text):
        advice = "containers can set only net.…, fs.mqueue.…, kernel.shm…, msg…, sem"
        raise invalid_value_error(text, f"{advice}; others are set on the device itself")
    return text


def parse_sysctl_value(value: object) -> str:
    """Return a sysctl value: one or more numbers or words, separated by spaces."""
    text = str(value) if type(value) is int else scalars.parse_text(value, 64)
    if not re.fullmatch(r"(?a)[\w.-]+(?:[ \t][\w.-]+)*", text):
        raise invalid_value_error(text, 'write a value such as 1 or "1024 65535"')
    return text


def ulimit_exceeds_limit(limit: int, other: int) -> bool:
    """Return whether ``limit`` is higher than ``other``; -1 is the highest."""
    return other != ULIMIT_UNLIMITED and (limit == ULIMIT_UNLIMITED or limit > other)


def _require(word: str, words: frozenset[str], value: object, kind: str) -> str:
    if word in words:
        return word
    near = closest_match(word, sorted(words))
    hint = f"did you mean {quote_value(near)}?" if near else f"write {kind}"
    raise invalid_value_error(value, hint)
