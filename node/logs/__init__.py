"""Reads container logs and the device's event log for `edgectl logs`."""
