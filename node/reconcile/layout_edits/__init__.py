"""Holds that matter only during a layout edit."""
