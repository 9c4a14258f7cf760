"""Hub storage: the database, the in-memory state, backups and recovery."""
