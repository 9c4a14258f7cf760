"""Desired state: what should run on this device, derived from signed documents.

* `agent` holds the desired state, and saves it before anything acts on it.
* `receiver` and `verification` check and store the documents that arrive.
* `decide` computes which replicas run here, and at which revision. It calls the four `stages`.
* `assigned` decides whether the hub's assignment may add or remove a replica.
* `update_order` decides when an update waits for a dependency on this device, and `site_needs` when
  a replica waits for one on another device.
* `desired_replicas` turns the result into the reconciler's input, with secrets and site values.
* `site_config` lists the replicas that the failover loop can move. `site_decision` is the loop's
  answer.
* `report` builds the status report for the hub.
* `missed_revisions` infers that a replica without a revision record was updated elsewhere.
* `site_layouts` chooses the site's revision, `switch_checks` verifies a switch to another layout,
  and `switch_preparation` prepares for one.

`node.reconcile.holds` decides whether a desired replica may start.
"""
