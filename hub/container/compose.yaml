# The Tutti hub. Put your own settings into compose.override.yaml.
# See docs/guides/hub-container.md.

# With a fixed name, every release uses the same volume, whichever folder it is in.
name: tutti

services:
  hub:
    image: localhost/tutti-hub
    pull_policy: never
    restart: unless-stopped
    # The hub needs its clients' real addresses, mDNS, and up to 1,000 UDP ports for its relay.
    network_mode: host
    environment:
      - EDGE_HUB_SHARED_PORT
    volumes:
      - hub:/var/lib/tutti-hub
    read_only: true
    tmpfs:
      - /tmp
    cap_drop:
      - ALL
    security_opt:
      - no-new-privileges:true
    # As process 1, the hub would ignore a stop signal that arrives while it starts.
    init: true
    stop_grace_period: 20s
    ulimits:
      core: 0 # a core dump would contain the hub's keys

  # Serves the API and the broker on one port. To use it, write these two lines into .env:
  #   COMPOSE_PROFILES=router
  #   EDGE_HUB_SHARED_PORT=443
  router:
    profiles:
      - router
    image: localhost/tutti-hub
    pull_policy: never
    restart: unless-stopped
    network_mode: host
    entrypoint:
      - sh
      - -ec
      - edge-hub router --state /tmp >/tmp/haproxy.cfg; exec haproxy -db -f /tmp/haproxy.cfg
    environment:
      - EDGE_HUB_SHARED_PORT
    # Docker grants capabilities only to root. This container does not have the hub's volume.
    user: "0:0"
    working_dir: /
    read_only: true
    tmpfs:
      - /tmp
      - /var/lib/tutti-hub
    cap_drop:
      - ALL
    cap_add:
      - NET_BIND_SERVICE
    security_opt:
      - no-new-privileges:true
    init: true
    healthcheck:
      disable: true # the image's check is for the hub

volumes:
  hub:
