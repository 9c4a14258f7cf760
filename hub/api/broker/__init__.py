"""Open this to change what the API has for a broker, and says of it."""
