"""Turns placement into signed documents: assignments and site failover plans."""
