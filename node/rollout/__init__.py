"""Rollouts on the device: health checks, rollback, blue-green and disruption budgets."""
