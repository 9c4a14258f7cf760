"""The hub's 24-hour history of device metrics, in memory and on disk."""
