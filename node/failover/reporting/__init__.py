"""Failover reporting: events, neighbour status for the hub, and Podman faults."""
