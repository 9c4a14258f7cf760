"""The MQTT broker: Mosquitto supervision, access control and publishing."""
