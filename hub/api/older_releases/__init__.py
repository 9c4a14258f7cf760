"""The parts of API responses that appear only for devices with an older release.

- `unreadable_revisions` decides whether a device is too old for a revision, or runs its copy.
"""
