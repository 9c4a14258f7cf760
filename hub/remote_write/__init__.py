"""Exports application metrics by Prometheus remote write, including points that arrive late."""
