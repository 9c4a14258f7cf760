"""Failover in edgectl: predicts it before a deploy, and manages each site's lease quorum."""
