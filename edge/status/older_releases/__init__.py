"""Reads the status that older devices and hubs report.

- `legacy_status` translates the texts of release 0.3.0 and earlier into conditions and problems.
"""
