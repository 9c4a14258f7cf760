apiVersion: v2
name: broker
description: Mosquitto, whose init container assembles the configuration.
version: 1.0.0
