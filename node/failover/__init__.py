"""Failover without the hub: devices take over a failed neighbour's replicas."""
