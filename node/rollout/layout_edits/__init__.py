"""Rollout rules that matter only during a layout edit.

`rename_rollback` finds the old name to which a failed rename of a ``strict`` service returns.
"""
