"""Off-site backups with restic. `node.replication` makes the local copy, and calls `manager`."""
