"""Open this to change how volumes are listed, saved, filled and removed from afar.

The daemon may neither read nor write what containers keep: Podman does all of it.
"""
