"""The replication process, which copies the changed blocks of volumes. It makes no decisions."""
