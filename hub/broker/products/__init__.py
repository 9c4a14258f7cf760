"""Configuration generators for external MQTT brokers, one module per product."""
