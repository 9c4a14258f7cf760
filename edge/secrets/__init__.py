"""The rules for secrets that devices, the hub and `edgectl` share."""
