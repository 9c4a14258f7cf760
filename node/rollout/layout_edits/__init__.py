"""Rollout rules for layout edits: updates that rename or regroup replicas, or move volumes.

`rename_rollback` finds the old name to which a failed rename of a ``strict`` service returns.
"""
