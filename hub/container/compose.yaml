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

volumes:
  hub:
