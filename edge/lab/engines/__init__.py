"""Open this to change the servers of others that a lab runs: brokers, databases."""
