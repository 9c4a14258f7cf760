"""Quorum leases and fencing, so that a `strict` replica never runs twice."""
