"""The MQTT 5 client shared by hub and devices, and its message types."""
