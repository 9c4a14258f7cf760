"""Container networking: veth pairs, addresses and Podman's network settings."""
