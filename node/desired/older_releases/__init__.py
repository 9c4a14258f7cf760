"""Desired-state rules for sites with an older release."""
