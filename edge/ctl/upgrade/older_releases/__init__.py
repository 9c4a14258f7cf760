"""`edgectl upgrade --bridge`, for device images of release 0.2.0, which have no updater."""
