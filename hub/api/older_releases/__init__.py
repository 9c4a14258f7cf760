"""The parts of API responses that appear only for devices with an older release.

`unreadable_revisions` decides whether a device is too old to read a revision, and whether it runs
the variant of that revision that was signed for release 0.2.0.
"""
