"""What devices and the hub share about the wait for a site to boot."""

BOOT_WAIT_REASON = "it may still be booting, so data and run-once jobs wait for it up to 5 minutes"
"""The `Neighbour.reason` of a device whose replicas are not taken over yet."""
