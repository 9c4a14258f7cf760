"""The rules that apply only when an update changes which replicas use a unit's volumes.

* `shared_volumes`: why a replica of another revision must not start on those volumes.
* `retired_copies`: whether a copy that an edit has left over is deleted or kept as diverged.
"""
