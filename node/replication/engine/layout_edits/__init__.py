"""Moves the folders of copies after an update has renamed or split their unit."""
