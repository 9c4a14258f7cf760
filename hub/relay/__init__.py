"""The UDP relay on the hub's machine that carries WireGuard traffic between sites."""
