"""Placement rules that apply only while a device runs an older release.

- `unreadable_entries` decides which replicas and secrets are left out of its documents.
"""
