"""Open this to change which of several hubs leads, and what the others do."""
