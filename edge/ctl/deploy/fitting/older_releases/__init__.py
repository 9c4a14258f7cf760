"""Steps that adapt a deploy request to hubs, devices and revisions of older releases.

- `old_machines` has the steps for a hub or devices of release 0.2.0. It uses `downgrade`,
  `mount_downgrade` and `archive_fallback`.
- `job_timeouts` keeps a default of release 0.3.0, so that finished jobs do not run again.
"""
