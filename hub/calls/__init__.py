"""The hub's relay for remote calls (exec, logs, cp) from operators to devices.

Calls are end-to-end encrypted (`edge.remote`). The hub sees only the caller, the device and the
amount of data.
"""
