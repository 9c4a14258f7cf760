"""Blobs: image layers and configurations, named by their SHA-256 digest and sent as packs."""
