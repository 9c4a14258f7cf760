"""Rules for input from older releases.

- `old_clients` decides whether an older `edgectl` may replace a revision.
"""
