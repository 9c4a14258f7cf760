"""Waiting for the fleet.

Each `Operation` holds all rules for a command's success in its pure ``progress`` method.
`loop.wait` is the only loop, and `watch` connects the operations to the hub.

* `receipts` decides whether a move or a drain has delivered its data. At a site with release 0.4.0
  or older, `older_releases` infers that from the status reports.
"""
