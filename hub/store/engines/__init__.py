"""Open this to change what differs between SQLite and PostgreSQL."""
