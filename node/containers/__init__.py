"""Container runtime: Podman specs and API calls, health probes, secrets, volumes.

* `container_spec` turns a workload into Podman's settings, and `probes` runs health checks.
* `vault` holds the decrypted secrets, and `volume_seeds` fills new volumes.
"""
