"""Emits the events of an upgrade. Each result is emitted once, however often the daemon starts."""

from contextlib import suppress

from edge import __version__
from edge.errors import StoreError
from edge.util import files
from node.desired.agent import Agent
from node.upgrade import decisions
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Record

LAST_RESULT_FILE = "upgrade-result"
REASON_LENGTH = 600
"""Characters of the reason that fit into one event."""


def emit_start(agent: Agent, record: Record) -> None:
    """Emit the start of the next attempt."""
    text = f"{_describe(record)}: attempt {record.attempts + 1} starts"
    agent.emit_event("upgrading", agent.device.name, text)


def emit_result(agent: Agent, exchange: Exchange, record: Record) -> bool:
    """Emit the result of the last attempt if it is new, and return whether it is."""
    is_committed = record.phase == "committed"
    is_pending = record.phase == "trial" or decisions.is_rolling_back(record)
    if is_pending or not (is_committed or record.reason):
        return False
    path = exchange.settings.state / LAST_RESULT_FILE
    attempt = f"{record.target} {record.is_revert} {record.attempts}"
    if files.read_small_file_or_empty(str(path)) == attempt:
        return False
    if is_committed:
        text = f"committed, with Tutti {__version__}"
    else:
        text = f"rolled back: {record.reason[:REASON_LENGTH]}"
        log = files.read_small_file_or_empty(str(exchange.failure_log))
        if record.reason in log:  # otherwise it is the log of an earlier attempt
            # Events are not encrypted, and reading the journal needs host access.
            text += f"; see `edgectl logs --system --failed-upgrade {agent.device.name}`"
    with suppress(StoreError):  # a full disk could not hold the event either
        files.write(path, attempt.encode())
        text = f"{_describe(record)}: {text}"
        agent.emit_event("upgraded" if is_committed else "upgrade failed", agent.device.name, text)
    return True


def _describe(record: Record) -> str:
    return f"{'revert of ' if record.is_revert else ''}upgrade {record.target}"
