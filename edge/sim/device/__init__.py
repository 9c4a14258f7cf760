"""A simulated device: its daemon, disk, container runtime, mesh and uplink."""
