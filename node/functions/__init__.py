"""Triggers for functions: MQTT subscriptions and HTTP listeners."""
