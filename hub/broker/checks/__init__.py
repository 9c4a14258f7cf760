"""Open this to change what `edgectl doctor --broker` has the hub ask its broker."""
