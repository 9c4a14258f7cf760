"""The scheduler: assigns replicas to devices, and explains any that do not fit.

The hub uses it to decide, edgectl to preview, and nodes to check their assignments. It
guarantees that every replica is either placed or explained, never both; that a
running replica stays where it is while allowed; and that the result does not depend on
the order of the input.
"""

from edge.placement.assignment import Placement, Unmatched, Unplaced, assign, explain, held
from edge.placement.colocation import Request, ask
from edge.placement.filters import Ask, eligible, reason
from edge.placement.views import Held, Load, NodeView, facts_labels

__all__ = [
    "Ask",
    "Held",
    "Load",
    "NodeView",
    "Placement",
    "Request",
    "Unmatched",
    "Unplaced",
    "ask",
    "assign",
    "eligible",
    "explain",
    "facts_labels",
    "held",
    "reason",
]
