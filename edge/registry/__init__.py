"""A client for OCI container registries: authentication, mirrors and blobs.

`edge.registry.client.RegistryClient` talks to one registry, with the settings in an
`edge.registry.access.RegistryAccess`.
"""
