"""Failover without the hub: devices take over a failed neighbour's replicas.

Begin with `loop.FailoverLoop.step`, which lists the phases: read (`input_builder`), decide
(`state_machine`), save (`state_saver`, `state_store`) and act (`decision_builder`). `service`
connects that loop to the daemon. `models` has its input and outcome, `owners` the table of owners
and terms, and `claims` the gossip about them.

Who owns a replica:

* `state_machine`: when a replica is orphaned, whether this device takes it, and whether it must
  wait for a lease. `node.lease` decides who gets the lease of a ``strict`` replica.
* `takeover_order`: which device takes it over, and whether this device is cut off.
* `conflicts`: which device keeps it after a split.
* `colocation`: a ``together`` group has one owner.
* `unstartable`: when a takeover is given back. `unsaved`: what is safe while the disk fails.

When a replica stays although its owner is away:

* `boot_wait`: always if its unreplicated volumes are there, and otherwise after a power cut.
  `power_cuts` applies it, with the facts in `history`.
* `downtime`: in a planned reboot, for which `handover` decides which replicas move first.
  `downtime_exchange` saves and gossips it.
* `restarts`: in a restart of the daemon.
* `stopped_replicas`: while it is stopped. `moving_data`: while its unreplicated data moves.
* `node.replication.rules.takeover`: until a copy of its replicated data may be used.

What else the devices of a site exchange:

* `revision_records`: which revision each replica runs. `revision_exchange` saves and gossips them.
  `announced_revisions`: when a revision that is known only from a claim is forgotten.
* `update_permits`: whether a replica may stop for an update.
* `readiness`: which dependencies are ready. `drains`: which replicas a drain has moved.
* `sick_devices`: which devices are sick, and what they must stop.
* `leaders`: which replica of a workload with ``leader`` leads, by the rules of `node.leader`.

`guarded_containers` has a container killed when its lease expires, and `reporting` has the events
and the status. `barrier` holds a layout switch's new replicas until the old ones have stopped.
"""
