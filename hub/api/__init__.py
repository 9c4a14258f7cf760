"""The hub's HTTPS API: routes, response builders, sessions and the server."""
