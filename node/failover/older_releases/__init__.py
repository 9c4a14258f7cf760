"""Failover at a site that has a device with an older release.

* `announced_revisions`: when a revision that is known only from a claim is forgotten.
"""
