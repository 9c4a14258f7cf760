"""Lease rules for layout edits: updates that rename or regroup replicas, or move volumes.

`succession` keeps a ``strict`` replica and its predecessor from having leases at the same time.
"""
