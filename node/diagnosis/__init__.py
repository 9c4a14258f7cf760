"""Finds an MTU black hole or a duplicate IP address, which otherwise look like a lost uplink."""
