"""Container runtime: Podman specs and API calls, health probes, secrets, volumes."""
