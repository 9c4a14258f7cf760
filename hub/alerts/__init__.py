"""Alerting: the alert rules, the lifecycle of alerts, and their notifications."""
