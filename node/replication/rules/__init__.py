"""The decisions about one unit on one device. Nothing here does I/O or reads the agent.

`machine` runs the rules of the device's current role, whose memory is in `states`:

* `primary` has the original. `startup` decides whether the replicas may start on it, `standbys`
  which devices get a copy and when, `moves` the steps of a planned move, and `updates` whether a
  new revision must wait for a sync.
* `standby` has a copy or no data, and decides whether to promote its copy. `waiting` decides how
  long it waits for the original, and gives the reason. `copy_verdicts` decides whether a copy has
  writes that must be kept.
* `transitions` has the temporary roles, in which an original was released or is being renamed.

After a failure:

* `takeover`: which devices may take a unit over, and when.
* `outdated`: whether newer data exists elsewhere, so that this device must not start.
* `outlived`: whether the primary is known to have run on without this standby.
* `copy_lists`: which copies the voters of a ``strict`` replica know to be current.
* `sides`: whether an original had clients during a split.
* `divergence`: what becomes of a replaced primary's data. `tails`: when that data is removed.
* `lost_target`: failover after the loss of a move's target.
* `promotion`: whether an operator's ``promote`` is allowed.

Backups: `local_copy` decides when one is made, `backup_requests` whether a request is refused, and
`restoring` when one is restored.

`leaders` has what differs for a workload with ``leader``, which makes its own copies.

`retired_copies` and `shared_volumes` apply when an update changes which replicas use the volumes.

Results: `constraints` combines all units' decisions into the replicas that must wait or stop, and
the limits for failover. `reporting`, `handover_log` and `sync_health` describe the state to others.
"""
