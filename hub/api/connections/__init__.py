"""Open this to change who may connect to the API, and how connections are handed on."""
