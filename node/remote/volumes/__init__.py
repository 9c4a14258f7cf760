"""Remote calls that list, back up, restore and remove volumes.

The daemon cannot read or write containers' data itself, so Podman does all of it.
"""
