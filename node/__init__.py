"""``edge-node``: the device daemon that runs the containers assigned to it."""
