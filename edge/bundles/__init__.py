"""Offline bundles: a folder, usually on a USB stick, that updates a site without its uplink."""
