"""The MQTT 5 client shared by hub and devices, and its message types.

* `flood_filter` limits the rate of each topic of a subscription.
"""
