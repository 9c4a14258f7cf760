"""The rules for secrets that devices, the hub and `edgectl` share.

* `secret_values` names the values of a secret that differs by site or device.
"""
