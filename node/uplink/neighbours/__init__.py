"""Document sync between neighbours, for devices that cannot reach the hub."""
