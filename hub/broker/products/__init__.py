"""Open this to change what brokers of other makers are told: one file each."""
