"""Database engines: the code that differs between SQLite and PostgreSQL."""
