"""Desired-state rules for replicas without a revision record, as at a site with release 0.4.0.

`missed_revisions` infers that a replica was updated elsewhere while this device was away.
"""
