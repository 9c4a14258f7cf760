"""Rollouts at the hub: waves, disruption budgets, health checks and rollback."""
