"""The device's connection to its hub: enrolment, MQTT, HTTPS and renewal."""
