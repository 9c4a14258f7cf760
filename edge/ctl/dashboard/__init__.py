"""The local proxy through which `edgectl dashboard` serves the hub's pages."""
