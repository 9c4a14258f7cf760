"""Encrypted devices: the labels that choose encryption, and who may unlock a device."""
