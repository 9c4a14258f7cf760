"""Placement rules that apply only after a layout edit (`edge.placement.layout_edits`).

- `successors`: which ``strict`` replicas are the predecessors of a renamed one.
- `predecessor_fencing`: when such a predecessor is removed, and how long its successor waits.
- `renamed_writers`: which old replicas stop at once, because a new one writes to their volume.
- `failover_changes`: what waits while ``failover`` changes to or from ``strict``.
- `removed_members`: whether a group may move without a member that a rollout removes.
- `dissolved_groups`: where a drained member runs until a rollout has dissolved its group.
- `new_volumes`: whether replicated volumes exist nowhere, so that a device may create them.
- `former_owners`: which offline device must first report that it lacks them.
- `unreported_predecessors`: which renamed replicas may have data that no device has reported.
- `remounts`: whether a replica returns to the device with volumes that it mounts again.
"""
