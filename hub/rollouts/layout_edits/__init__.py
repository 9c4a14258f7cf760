"""Rollout rules that apply only after a layout edit (`edge.placement.layout_edits`).

- `held_replicas` decides which replicas wait for volumes on another device, and which stay
  unassigned because an earlier, unfinished edit removed them from their site.
"""
