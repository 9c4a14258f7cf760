"""Watches the disks: a probe for faults, and for a full disk a reserve and eviction of writers."""
