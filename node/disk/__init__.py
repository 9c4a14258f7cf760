"""Keeps a device with a full disk manageable: an emergency reserve, and eviction of writers."""
