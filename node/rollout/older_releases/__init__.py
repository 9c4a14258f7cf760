"""Rollout rules that devices share with older releases."""
