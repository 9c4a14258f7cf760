"""Failover while an update renames a ``strict`` replica, regroups it or changes its failover mode.

* `tracker`: the calls that the failover loop makes, which it passes to the other modules.
* `successors`: when a ``strict`` replica stops for the one that replaces it under another name.
* `rename_rollback`: when a device without an uplink restores the old name after a failed rename.
* `pinning`: how a replica keeps from running twice while an update ends its ``strict`` mode.
"""
