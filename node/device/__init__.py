"""The device itself: identity keys, state on disk, hardware facts and event log."""
