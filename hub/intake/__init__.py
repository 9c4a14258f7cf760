"""Input processing: verifies documents and MQTT messages, then decides and commits."""
