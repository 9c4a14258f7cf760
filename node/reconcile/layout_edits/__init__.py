"""Holds for layout edits: updates that rename or regroup replicas, or move volumes.

* `volume_writers` keeps two workloads from writing to a volume that moves between them.
* `removed_workloads` makes a renamed replica wait until its old container has stopped. It also
  drops the ``needs`` that have left a replica's group.
"""
