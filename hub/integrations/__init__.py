"""Integrations for external programs: Prometheus, Home Assistant and AsyncAPI."""
