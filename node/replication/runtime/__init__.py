"""The daemon's I/O for replication: it runs the rules, saves their records and performs orders.

* `coordinator` runs every unit's rules in the failover loop, saves, and only then acts.
  It stores the records through `record_files`.
* `service` performs the orders. It uses `handshake` to open a sync, `role_changes` and
  `podman_volumes` to turn a copy into volumes and back, and `process` to reach the engine.
  `copy_times` stores when each copy was last current.
* `calls` answers the operator's commands, and `versions` performs ``promote --from``.
* `backups` runs uploads and restores.
* `link` and `link_probe` measure how well the device is connected.
* `point_monitor` expires restore points, and `tail_pruner` removes tails when space is short.
"""
