"""Device metrics: collection, custom workload metrics, buffering and sending."""
