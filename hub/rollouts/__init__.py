"""Rollouts at the hub: decides which revision each replica should run now.

`hub.placement` decides where a replica runs. Rules that the devices also check, such as the wave of
a device, belong in `edge.rollout`. Start reading at `manager.advance_all_rollouts`; `inputs` and
`models` have the data types.

- `manager`: which revisions the scheduler places, and one step of every rollout.
- `units`: which replicas take part in a rollout, and which keep their revision. `needs` adds their
  dependencies.
- `unchanged`: which replicas the revision leaves as they are, or lack their hardware.
- `state_machine`: the revision of each replica, and whether to pause or roll back.
- `progress`: when the next wave starts, and when the progress deadline has passed.
- `budget`: which replicas may be updated now, within the disruption limits.
- `delays`: which replicas wait for their site's window, or for a busy application.
- `lagging_sites`: how a site that has missed revisions catches up, and rolls back.
- `site_switches`: which sites' turn it is to switch their layout.
- `failed_switches`: which sites switch back, although the rollout only pauses.
- `failures`: whether a failure counts against the new revision.
- `workload_canaries`, `moved_canaries`: which further replicas act as canaries.
- `empty_waves`: which replica moves into a wave that has lost its own.
- `health_reports`: which signed reports a device gets as proof that it may update or roll back.
- `secret_rotation`: when each device gets the new values of secrets.
- `events`, `outcomes`: the events of a rollout, and the record of rolled-back revisions.
"""
