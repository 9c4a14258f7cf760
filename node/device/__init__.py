"""The device itself: identity keys, state on disk, hardware information and event log.

* `store` keeps the signed documents, and `state_files` reads and writes all other state.
* `sickness` decides whether this device is online but unable to work.
* `problems` collects the device's own faults and fallbacks for its report.
* `cdi_specs` finds GPUs and other CDI devices.
"""
