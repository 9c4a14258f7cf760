"""Application metrics: records readings, and stores them until the hub has committed them."""
