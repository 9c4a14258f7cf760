#!/bin/sh
# A simulated Zigbee2MQTT sensor. Every five seconds it publishes a temperature near CELSIUS.
: "${3:?usage: sensor.sh BROKER NAME CELSIUS}"

while true; do
    message=$(LC_ALL=C awk -v celsius="$3" -v now="$(date +%s)" \
        'BEGIN { printf "{\"temperature\":%.1f,\"battery\":97}", celsius + sin(now / 50) }')
    mosquitto_pub -h "$1" -t "zigbee2mqtt/$2" -m "$message"
    sleep 5
done
