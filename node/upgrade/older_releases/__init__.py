"""Upgrades from and to older releases.

`event_log` finds the faults of a daemon of release 0.3.0. `node.upgrade.bridge`, for the images of
0.2.0, is outside this package because released versions of `edgectl` run it by that name.
"""
