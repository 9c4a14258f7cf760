"""Device and workload metrics: their definitions, aggregation and MQTT messages."""
