"""Rollout rules shared by all programs: strategies, waves, windows, update order."""
