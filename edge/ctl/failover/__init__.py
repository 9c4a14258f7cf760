"""Failover in edgectl: predicts it for a plan, and manages a site's lease voters."""
