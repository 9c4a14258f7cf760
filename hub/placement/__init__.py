"""Turns scheduling results into signed documents: per-device replica lists and failover plans."""
