"""Creates and compares the values of `InSyncList.history`, which identify a site's data.

A history is a counter, followed by random bits. A failover keeps it, and an operator's promotion
or a restore raises the counter. 0 stands for a copy that has never been on the list.
"""

from node.leader.in_sync import HISTORY_COUNTER_SHIFT, supersedes

LOSS_BIT = 1
"""Set in a later history if it began without a listed copy, and so may lack acknowledged writes."""


def successor(history: int, random: int, *, is_loss: bool) -> int:
    """Return a new history ID that supersedes ``history``; ``is_loss`` marks lost writes."""
    counter = (history >> HISTORY_COUNTER_SHIFT) + 1
    identity = random % (1 << HISTORY_COUNTER_SHIFT) & ~LOSS_BIT
    return counter << HISTORY_COUNTER_SHIFT | identity | (LOSS_BIT if is_loss else 0)


def began_with_loss(history: int) -> bool:
    return supersedes(history, 0) and bool(history & LOSS_BIT)


def is_replaced(own: int, led: int) -> bool:
    """Return whether a leader's history ID ``led`` has replaced a copy's history ID ``own``.

    A later history is never replaced, because the claim of a hung leader may outlast its lease.
    """
    return bool(own and led) and own != led and not supersedes(own, led)
