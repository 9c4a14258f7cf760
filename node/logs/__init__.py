"""Reads container logs and the device's event log for `edgectl logs`.

`sources` finds the logs, and `streaming` sends them. `forwarding` copies them for collectors.
"""
