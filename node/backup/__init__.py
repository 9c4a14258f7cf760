"""Off-site backups with restic. `node.replication` makes the local copy, and calls `manager`.

* `timing` decides when a backup is due, and `retention` which snapshots are protected.
* `restore_choice` decides how a unit starts when no device has its volumes.
* `repository` has the steps of an upload and a restore, and `commands` runs restic for them.
"""
