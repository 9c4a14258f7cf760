"""Verification rules for documents that exist only for older releases.

- `compatible_rules` decides whether a deployment's copy for release 0.2.0 is accepted.
"""
