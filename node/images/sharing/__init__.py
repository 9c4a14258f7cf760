"""Image sharing within a site: one device downloads an image, and its neighbours copy it."""
