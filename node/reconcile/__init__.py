"""The reconciler: pulls, starts, stops and restarts containers, with backoff."""
