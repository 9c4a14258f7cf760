"""Rules for clients and devices of older releases.

- `cross_certificates` decides whether the hub still sends the certificates that 0.1.0 needs.
- `old_clients` decides whether an older `edgectl` may replace a revision.
"""
