"""The hub's container image: its build and Compose files, and the code that only it needs."""
