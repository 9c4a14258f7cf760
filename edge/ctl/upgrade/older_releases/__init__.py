"""`edgectl upgrade --bridge`, for firmware images of release 0.2.0, which have no updater."""
