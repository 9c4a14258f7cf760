"""Quorum leases and fencing, so that an at-most-once (`strict`) replica never runs twice."""
