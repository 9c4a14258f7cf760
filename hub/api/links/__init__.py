"""Open this to change how dashboard links and MQTT certificates are revoked."""
