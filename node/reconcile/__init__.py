"""The reconciler: pulls, starts, stops and restarts containers, with backoff.

* `core` is one pass, which `loop` runs in the daemon.
* `planner` compares the desired replicas with the containers, and `next_step` decides the actions
  for one replica. `perform` carries them out.
* `holds` lists why a replica must wait or stop. It uses `start_order` for ``needs``, and
  `removed_workloads` and `volume_writers` for a layout edit that this device makes alone.
* `stop_order` delays a stop until the workloads that need the replica have stopped.
* `health` turns probe results into a verdict, and `backoff` delays restarts.
* `backends` chooses the containers that get connections.
* `standby` prepares the containers of replicas that may fail over to this device.
* `update_tracker` notices when a service begins to run another revision.
* `stale_listing` corrects the list of containers while Podman hangs.
"""
