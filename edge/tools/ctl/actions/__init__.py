"""Operations on a running fleet, apart from the options and tables of their commands.

The browser console shares `devices`, `reboots`, `replicas`, `rollouts` and `secrets` with the
commands. An operation that needs confirmation has a step that prepares it and signs nothing, and a
step that submits it. Messages go to `Fleet.ui`.

* `holds` keeps a site on a revision, and `stops` stops a deployment at one site. `hold_data`
  checks that a hold leaves no data behind.
* `restarts` orders the restarts of many replicas.
* `replacements` finishes the replacement of a device, and `wipes` erases a device.
"""
