"""The hub's input processing: verifies documents and MQTT messages, schedules and commits."""
