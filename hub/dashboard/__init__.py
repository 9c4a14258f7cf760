"""The read-only web dashboard that shows the fleet in a browser."""
