"""The hub's in-memory view of the fleet: device status and cached documents."""
