"""The bounded history of revisions that failed on this device.

The newest few failures of each replica are kept. A few also keep their last log lines: as
plain text for the device, and encrypted (`edge.secrets.sealed_text`) for reports.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.model import Failure, SealedText
from edge.util.text_utils import sanitise_output

MAX_FAILURES_PER_REPLICA = 4
MAX_REASON_LENGTH = 300  # characters
MAX_LOG_LINES = 40
MAX_LOG_BYTES = 4096  # bytes of the last lines of a failing container
MAX_FAILURES_WITH_LOGS = 8
"""The most failures that keep their log lines, so that all fit into one status report."""
MAX_REPORTED_FAILURES = 64
"""The most failed revisions listed in one status report to the hub."""


class FailureLog(Struct, frozen=True, kw_only=True):
    """A failed container's last log lines: plain, and encrypted for operators."""

    plain: str = ""
    sealed: SealedText | None = None


EMPTY_LOG = FailureLog()


class FailureHistory(Struct, frozen=True, kw_only=True):
    """Failed revisions, and the last log lines of some of them, both keyed by `failure_key`."""

    bad: dict[str, Failure]
    lines: dict[str, str]


def failure_key(slot: str, version: int) -> str:
    """Return the key under which the failure of one revision of a replica is stored."""
    return f"{slot} {version}"


def add_failure(
    bad: Mapping[str, Failure], lines: Mapping[str, str], failure: Failure, log: FailureLog
) -> FailureHistory:
    """Return the history with one more failure, trimmed to its limits."""
    name = failure_key(failure.slot, failure.version)
    failure = replace(failure, reason=failure.reason[:MAX_REASON_LENGTH], sealed_log=log.sealed)
    recent = _drop_oldest({**bad, name: failure}, failure.slot)
    logs = newest_failure_logs(recent, {**lines, name: log.plain})
    trimmed = {name: each if name in logs else _without_log(each) for name, each in recent.items()}
    return FailureHistory(bad=trimmed, lines=logs)


def newest_failure_logs(bad: Mapping[str, Failure], lines: Mapping[str, str]) -> dict[str, str]:
    """Return the log lines of the newest failures that have any."""
    with_logs = sorted(name for name in bad if lines.get(name))
    newest = sorted(with_logs, key=lambda name: -bad[name].at)[:MAX_FAILURES_WITH_LOGS]
    return {name: lines[name] for name in newest}


def failures_to_report(bad: Iterable[Failure]) -> tuple[Failure, ...]:
    """Return the newest revision failures, trimmed to fit into a status report."""
    newest = sorted(bad, key=lambda each: -each.at)[:MAX_REPORTED_FAILURES]
    with_logs = [each for each in newest if each.sealed_log][:MAX_FAILURES_WITH_LOGS]
    trimmed = (each if each in with_logs else _without_log(each) for each in newest)
    return tuple(sorted(trimmed, key=lambda each: (each.slot, each.version)))


def sanitized_log_tail(log: bytes) -> str:
    """Return the end of a log, with terminal control codes removed."""
    text = log[-MAX_LOG_BYTES:].decode("utf-8", "replace")
    tail = "\n".join(map(sanitise_output, text.splitlines()[-MAX_LOG_LINES:]))
    return tail.encode()[-MAX_LOG_BYTES:].decode("utf-8", "ignore")


def _drop_oldest(bad: Mapping[str, Failure], slot: str) -> dict[str, Failure]:
    """Drop a replica's oldest failures if it has more than the limit."""
    revisions = sorted(each.version for each in bad.values() if each.slot == slot)
    dropped = {failure_key(slot, version) for version in revisions[:-MAX_FAILURES_PER_REPLICA]}
    return {name: each for name, each in bad.items() if name not in dropped}


def _without_log(failure: Failure) -> Failure:
    return replace(failure, sealed_log=None)
