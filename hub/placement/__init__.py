"""Turns the scheduler's result into signed documents: assignments and failover plans.

`edge.placement` chooses a device for each replica. This package decides when a replica really goes
there, given what the devices run and report. `hub.rollouts` chooses its revision. Start reading at
`assignments.compute_assignment_changes`; `inputs` has its input.

- `assignments`: which replicas each device must run, and in which term.
- `moves`: whether a replica may leave its device, and how long a drained device keeps it.
- `fenced_moves`: which ``strict`` replicas stay unassigned during a move. `fencing` has the
  confirmations that they wait for.
- `takeovers`: whether the hub adopts a failover that the devices made themselves.
- `drains`: whether the neighbours or the hub move the replicas of a drained device.
- `kept_revisions`: the revision and device of a replica that moves in the middle of a rollout.
- `missing_values`: whether a rollback moves a replica to a device that has its values.
- `colocation`: how the members of a ``together`` group follow each other.
- `restores`: which device may restore volumes from a backup, or create them empty.
- `job_runs`: which finished run a job's next device must not repeat.
- `outlived_standbys`: which standbys are notified that their primary ran on without them.
- `offline_sites`: which assignments are signed ahead for an offline bundle.
- `site_plans`: which devices and replicas a site's failover plan lists, and when it is signed.
- `gateways`: which device links its site to other sites.
- `changes`: the explanation of a move, for events.

A site whose layout differs from the newest revision's is scheduled from its own revision
(`site_revisions`), until `switch_gate` lets `switches` change it. `remounts` and `new_volumes`
handle the volumes that an edit adds.
"""
