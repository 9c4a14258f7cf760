"""The hub's blob store: images that devices download from the hub instead of a registry."""
