"""Rules that refuse a revision which the devices of an older release cannot run."""
