"""Rules for layout edits that the hub, the devices and `edgectl` share.

A layout edit changes the name, ``every``, ``failover``, ``replicate``, volumes or group of a
workload that is ``strict``, is in a ``together`` group or has a named volume.

- `renames` decides which ``strict`` replicas are each other's predecessor and successor.
- `unreported_volumes` places a renamed replica with volumes that no device has reported yet.
"""
