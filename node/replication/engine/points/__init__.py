"""Restore points: earlier states of volumes, stored as reverse deltas against a copy."""
