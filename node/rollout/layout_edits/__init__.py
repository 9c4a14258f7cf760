"""Rollout rules that matter only during a layout edit."""
