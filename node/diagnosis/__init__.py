"""Finds an MTU black hole or a duplicate IP address, which otherwise look like a lost uplink.

`service` decides when to run the `probes`, and `findings` interprets their results.
"""
