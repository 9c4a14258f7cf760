"""Rollouts on the device: the choice of revisions, bake time, rollback and disruption budgets.

* `revision_choice` decides which revision a replica runs, also in a takeover or a rollback.
  `group_revisions` does that for a half-updated ``together`` group.
* `revision_rules` decides whether a rollout's waves and windows allow a change of revision.
* `limits` decides whether the signed placement rules allow a replica on this device.
* `bake_time` decides whether a new revision has passed or failed, and `manager` saves that.
* `rollback` keeps the revisions that a rollback needs, and `blue_green` the old (blue) replicas.
* `migrations` decides which replicas a default rollout must not roll back, because of their data.
* `disruption_budget` decides how many replicas of a site update at once, and `update_permits` which
  local ones.
* `secret_rotation` decides which values of its secrets a replica uses.
* `offline` advances a rollout from an offline bundle, without the hub.
* `inferred_revisions` infers the revision of a replica that has no revision record.

`hub.rollouts` decides when a wave opens, and `node.desired.stages` applies the rules here.
"""
