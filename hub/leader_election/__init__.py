"""Leader election between hubs that share a PostgreSQL database (high availability)."""
