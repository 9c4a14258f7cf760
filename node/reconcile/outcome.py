"""Updates the restart history after an action chain has succeeded or failed."""

from node.containers.actions import Start
from node.reconcile import backoff
from node.reconcile.planner import Chain, History


def performed(history: History, chain: Chain, now: float) -> History:
    """Return the history after all actions of a chain succeeded."""
    record = history.get(chain.key)
    has_started = any(isinstance(each, Start) for each in chain.actions)
    if record is None or record.about != chain.about or not has_started:
        return history
    return {**history, chain.key: backoff.started(record, now)}


def failed(
    history: History, chain: Chain, problem: str, now: float, asked: float = 0.0
) -> History:
    """Return the history after an action of a chain failed.

    ``history`` may be newer than the chain; an old revision's failure does not count
    against a new one. ``retry_after`` is the minimum delay in seconds.
    """
    record = history.get(chain.key)
    if record is None or record.about != chain.about:
        return history
    return {**history, chain.key: backoff.failed(record, problem, now, asked)}
