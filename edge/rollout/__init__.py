"""Rollout rules that the hub, the devices and `edgectl` must all compute alike.

The progress of a rollout is in `hub.rollouts`, and a device's choice of revision in `node.rollout`.

- `shapes`, `strategies`: the signed settings of a rollout, and what each strategy implies.
- `waves`: the wave of a device.
- `windows`: when an update may start.
- `opening_hours`: when a site is closed.
- `admission`: whether one more disruption fits into ``max_unavailable``.
- `replacement`: whether a new revision needs a new container.
- `order`: whether the new container starts before the old one stops.
- `health_timer`: whether a replica has been healthy for long enough.
"""
