"""General helpers that know nothing about fleets: files, text, units and processes."""
