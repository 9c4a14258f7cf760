"""Device metrics: collection, custom workload metrics, buffering and sending.

* `loop` takes samples from `collector`, and sends them.
* `budget` decides how much may be sent, and `backlog` what is kept while the hub is unreachable.
"""
