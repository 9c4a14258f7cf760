"""Leader election for workloads with ``leader``. Start with `in_sync`, which has the invariant.

* `in_sync` has the rules of the voters' list of in-sync copies.
* `election` decides when a replica asks for the lease, leads and stops.
* `messages` has the bodies of the program's socket, and the gossip between replicas.
* `coordinator` runs the elections in the failover loop, and `reporting` describes their state.
* `endpoint` serves the socket.
"""
