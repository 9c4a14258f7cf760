"""Offline bundles on a device: `edge-node import`, and rollouts without the hub."""
