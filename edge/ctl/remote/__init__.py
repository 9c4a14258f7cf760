"""Remote calls from `edgectl` to devices: exec, cp, port-forward and volumes.

`call_client.call(fleet, device, name, body)` returns a byte stream to the device.
"""
