"""The hub's HTTPS API: routes, response builders, sessions and the server.

Handlers parse a request and return a response. Rules about the fleet belong in the packages below
this one; for example, `hub.intake` decides whether a submitted document is accepted.

- `routes` assembles the API, and fixes the order in which routes are matched.
- Each ``*_routes`` module, and `metrics_route`, has the handlers of one subject.
- `rows` and each ``*_rows`` module build responses from the hub's state. `backup_conditions`,
  `takeover_reasons` and `tunnel_faults` explain the state of a replica in them.
- `guard` decides whether a request is admitted. It asks `sessions` who the caller is, and
  `permissions` what the caller may do.
- `openapi` declares and describes routes, `requests` parses requests, and `polling` holds long
  polls.
- `server` and `connections` accept the connections.
- `packages` finds the Debian packages, and `blob_maintenance` maintains the blob store.
"""
