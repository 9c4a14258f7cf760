"""Desired-state rules that matter only during a layout edit."""
