"""Rollouts on the device: bake time, rollback, blue-green and disruption budgets."""
