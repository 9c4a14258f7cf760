image: mosquitto:1
port: 1883
config: |
  allow_anonymous false
