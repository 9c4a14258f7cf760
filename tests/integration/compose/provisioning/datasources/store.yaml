apiVersion: 1
datasources:
  - { name: store, type: influxdb, url: "http://store:8086" }
