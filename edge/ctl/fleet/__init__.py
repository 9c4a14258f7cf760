"""The operator's view of a fleet: trust, operators, devices and their usage."""
