"""Service discovery and network policy: service names, addresses and permissions."""
