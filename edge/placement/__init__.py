"""The scheduler: assigns replicas to devices, and explains any that do not fit.

The hub uses it to decide, edgectl to preview, and nodes to check their assignments. It
guarantees that every replica is either placed or explained, never both; that a
running replica stays where it is while allowed; and that the result does not depend on
the order of the input.

Placement rules that more than one program needs belong here; `hub.placement` decides when a replica
really moves. Start reading at `assignment.assign`; `views` has its view of a device.

- `filters`: why a replica cannot run on a device. It uses `ports`, `platforms`, `device_files` and
  `cdi`.
- `spread`: which of the suitable devices gets a new replica.
- `locality`: which device has a replica's data. `volumes` says what that data is, `replicated`
  finds the original and its copies, and `left_behind` finds volumes that a move left behind.
- `data_moves`: whether a replica moves with its data, and to which device.
- `colocation`: which replicas form a ``together`` group.
- `slot_kinds`, `replica_counts`: the IDs of a workload's replicas, and their scaled number.
- `replica_revisions`: which revision's settings apply to a replica during a rollout.
- `revision_changes`: whether an update changes a replica, as one device runs it.
- `takeover_order`: which device takes a replica over first.

`layouts` has the rules for a rename, or a change of a workload's failover mode, volumes or group.
"""

lazy from edge.placement.assignment import Placement, Unmatched, Unplaced, assign, explain, held
lazy from edge.placement.colocation import Request, ask
lazy from edge.placement.filters import Ask, eligible, reason
lazy from edge.placement.views import Held, Load, NodeView, facts_labels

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
