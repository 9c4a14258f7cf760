"""Desired state: what should run on this device, derived from signed documents."""
