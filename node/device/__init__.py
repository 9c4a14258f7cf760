"""The device itself: identity keys, state on disk, hardware information and event log."""
