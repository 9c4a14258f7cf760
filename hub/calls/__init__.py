"""The hub's side of remote calls between operators and devices.

Calls are end-to-end encrypted (`edge.remote`). The hub sees only the caller, the device
and the amount of data.
"""
