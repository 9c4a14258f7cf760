"""Delays updates and secret rotations while an application is busy (``busy.updates``).

`rules` decides which probes to ask and which restarts must wait, and `service` runs the probes and
the gossip. The requests come from `node.desired.restart_requests`.
"""
