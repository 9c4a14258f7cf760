"""Container images on the device: pulls, integrity checks and garbage collection."""
