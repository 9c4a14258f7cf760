"""Updates the restart history after a replica's container actions have succeeded or failed."""

from msgspec.structs import replace

from node.containers.actions import Start
from node.reconcile import backoff
from node.reconcile.planner import ActionChain, RestartHistory


def record_actions_succeeded(
    history: RestartHistory, chain: ActionChain, now: float
) -> RestartHistory:
    """Return the restart history after a sequence of container actions has succeeded."""
    record = history.get(chain.key)
    start = next((each for each in chain.actions if isinstance(each, Start)), None)
    if record is None or record.subject != chain.subject or start is None:
        return history
    if start.is_for_reload:  # must not count against the new files
        record = replace(record, process_key="")
    return {**history, chain.key: backoff.record_start(record, now)}


def record_actions_failed(
    history: RestartHistory, chain: ActionChain, problem: str, now: float, retry_after: float = 0.0
) -> RestartHistory:
    """Return the restart history after a container action has failed.

    ``history`` may be newer than the actions; an old revision's failure does not count against a
    new one. ``retry_after`` is the minimum delay in seconds.
    """
    record = history.get(chain.key)
    if record is None or record.subject != chain.subject:
        return history
    return {**history, chain.key: backoff.record_failure(record, problem, now, retry_after)}
