"""The parts of API responses that appear only after a layout edit (`edge.placement.layout_edits`).

- `exclusivity` decides whether a replica that became ``strict`` may still run without a lease.
"""
