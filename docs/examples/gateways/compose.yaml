# An energy gateway at each customer. The guide is docs/guides/examples.md.
# Needs a Modbus meter, a restic REST server in BACKUP_SERVER, and two backup secrets for each site.
name: energy

x-edge:
  every: site
  values:
    meter: 192.168.1.20
    limit: 5000
    site:
      hotel: { limit: 12000 }
  secret:
    backup-password: { per: site }
    backup-login: { per: site }
  rollout:
    waves_by: site
    waves: [1, "100%"]

services:
  # It has no published port, so only the other services can reach it.
  mqtt:
    image: eclipse-mosquitto:2
    command: [mosquitto, -c, /mosquitto-no-auth.conf]
    user: "1883"
    expose: [1883]
    restart: always
    x-edge:
      collect:
        - topic: mqtt://mqtt/meters
          sensor: name
          time: time
          values: { power_watts: power, energy_kwh_total: energy }
      alerts:
        overload: { metric: power_watts, above: "@{limit}", for: 1m, missing_for: 15m }

  poller:
    build: poller
    init: true
    environment:
      METER: "@{meter}"
    depends_on: [mqtt]
    restart: always

  # The editor has no login. Open it with `edgectl port-forward`, and do not publish its port.
  nodered:
    image: nodered/node-red:5.0
    expose: [1880]
    volumes: ["./flows:/data"]
    depends_on: [mqtt]
    restart: always
    x-edge:
      backup:
        repository: rest:${BACKUP_SERVER:?set it to the URL of a restic REST server}/@{site}/energy
        password_secret: backup-password
        env: { RESTIC_REST_USERNAME: "@{site}" }
        secrets: { backup-login: $$RESTIC_REST_PASSWORD }
