"""Service discovery and network policy: service names, addresses and permissions.

* `policy`: which workload may connect to which. `mixed_revisions`: the same during a rollout.
* `floating_address`: a site's floating address.
* `log_policy`: which collector may read a workload's logs.
"""
