"""Failover reporting: events, and the neighbours' status for the hub."""
