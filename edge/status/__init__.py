"""Describes the state of replicas, rollouts and data, for `edgectl` and the dashboard."""
