"""The hub's in-memory view of the fleet: device status and cached documents.

* `devices` derives each device's status, including whether it is sick.
* `retained` decides what the broker should retain.
* `backup_records` and `lost_volumes` track the last backups, and the data lost with a device.
* `lapsed_revisions` finds the revisions whose signing key is removed or has expired.
"""
