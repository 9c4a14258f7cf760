"""Upgrades of devices whose release has no updater.

- `bridge` is the order for a device with an image of release 0.2.0.
"""
