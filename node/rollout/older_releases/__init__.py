"""Rollout rules that devices share with older releases.

`inferred_revisions` has the rules of release 0.4.0 for a replica without a revision record. They
also apply at an upgraded site, until the replica's owner has announced its first record.
"""
