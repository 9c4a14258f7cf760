"""TCP connection handling for the API: limits, forwarding and the PROXY protocol."""
