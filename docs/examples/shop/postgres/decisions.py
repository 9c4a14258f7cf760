"""The recipe's decisions, without I/O.

Only a copy on the voters' list may lead, and a commit waits for every listed copy. Tutti enforces
the first half and this recipe the second: commits wait for a copy before it is proposed for the
list, and until the voters have dropped it.
"""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from enum import Enum, auto
from typing import NamedTuple


class Promotion(NamedTuple):
    """One leader's start. A copy's history is the list of those that its data descends from."""

    token: str
    """Random, because two leaders can choose the same timeline number."""
    fence: int
    position: int


class Action(Enum):
    """What a standby must do to follow a leader."""

    WAIT = auto()
    STREAM = auto()
    REWIND = auto()
    CLONE = auto()
    SET_ASIDE = auto()


def choose_action(own: Sequence[Promotion], leader: Sequence[Promotion], position: int) -> Action:
    """Compare the history of a copy that has data with the leader's.

    A leader of the same database has every acknowledged write, so a rewind or a clone discards
    only writes that no client was promised. Any other data is kept.
    """
    if not own or own[0] != leader[0]:
        return Action.SET_ASIDE
    if own[-1].fence > leader[-1].fence:
        return Action.WAIT  # that leader has been deposed
    if list(own) != list(leader[: len(own)]):
        return Action.CLONE  # pg_rewind cannot tell two timelines with one number apart
    if len(own) < len(leader) and position > leader[len(own)].position:
        return Action.REWIND
    return Action.STREAM


def choose_standbys(available: AbstractSet[str], min_copies: int) -> frozenset[str] | None:
    """Return the standbys to propose for the list, or None to leave the list as it is."""
    return frozenset(available) if len(available) + 1 >= min_copies else None


def choose_synchronous(
    required: AbstractSet[str], following: AbstractSet[str], min_copies: int
) -> frozenset[str] | None:
    """Return the standbys that commits wait for, or None if no commit may succeed.

    A standby that has diverged reports positions of its own timeline, which PostgreSQL would take
    as acknowledgements. So a standby counts only once it is known to be ``following``.
    """
    if required <= following and len(required) + 1 >= min_copies:
        return frozenset(required)
    return None
