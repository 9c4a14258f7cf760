"""Keeps the state files readable for older releases.

`state_split` moves the entries that release 0.3.0 would reject into a second file.
"""
