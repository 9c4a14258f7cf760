"""Podman API calls for exec sessions and file archives of containers."""
