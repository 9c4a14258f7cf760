# A smart home on one device: Home Assistant, Mosquitto, Zigbee2MQTT and Node-RED.
# Needs four images from Docker Hub and ghcr.io. The lab does not include them: see
# "Images in the lab" in docs/guides/registries.md.
# The service `radio` also needs a Zigbee USB adapter; `--without radio` leaves it out.
services:
  messages:
    image: eclipse-mosquitto:2
    container_name: mqtt_broker
    restart: unless-stopped
    ports:
      - "1883:1883"
    volumes:
      - ./messages/mosquitto.conf:/mosquitto/config/mosquitto.conf:ro
      - ./messages/data:/mosquitto/data

  radio:
    image: koenkk/zigbee2mqtt:latest
    restart: unless-stopped
    devices:
      - /dev/serial/by-id/usb-stick-0001:/dev/ttyACM0

  home:
    image: ghcr.io/home-assistant/home-assistant:stable
    restart: always
    network_mode: host
    privileged: true
    depends_on: [messages, radio]
    volumes:
      - ./home:/config
      - /etc/localtime:/etc/localtime:ro

  flows:
    image: nodered/node-red
    restart: unless-stopped
    user: "1000:1000"
    ports: ["1880:1880"]
    volumes:
      - flows:/data

volumes:
  flows:
