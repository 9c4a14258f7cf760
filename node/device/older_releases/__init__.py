"""Keeps the state files readable for older releases."""
