"""Copies container logs into the folders that collectors mount (docs/guides/logs-and-exec.md).

Hard links would save the second write, but a collector could keep reading an open file after its
permission is withdrawn. Only devices that run a collector import this package.
"""
