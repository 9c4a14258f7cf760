"""Document sync between neighbours, for devices that cannot reach the hub.

`sync_client` decides what to fetch, `sync_server` what to serve, and `exchange` does the I/O.
"""
