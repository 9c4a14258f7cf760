"""Offline bundles on a device: `edge-node import`, and rollouts without the hub.

* `import_command` copies a bundle to the device (`staging`), and follows `import_status`.
* `service` runs the site's rollout, and `documents` checks and applies what the bundle has.
* `progress` decides whether a device has finished. `node.rollout.offline` decides when it updates.
"""
