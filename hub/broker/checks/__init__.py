"""The broker conformance checks behind `edgectl doctor --broker`."""
