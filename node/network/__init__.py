"""Container networking on a device: nftables rules, DNS and WireGuard tunnels.

* Load balancing, port publishing (ingress) and network policy: `nft_table`,
  `table.nft` and `firewall`; after a daemon restart: `inherited`.
* Ending connections that have lost their replica: `stale_connections` and `conntrack`.
* Service discovery through /etc/hosts and DNS: `dns`.
* The overlay network between devices: `overlay`, `peers`, `wireguard` and
  `tunnel_epochs`; between sites: `gateways`.
* No routing between the device's physical networks: `forwarding` and `forwarding.nft`.
* `manager` keeps all of these up to date. The veth pairs of containers are created in
  `node.containers.network`.
* During a rollout, `policy_view` chooses the revisions that define names, ports and policy, and
  `target_ports` finds the container ports.
* `monitor` reports the network faults that cause no error on this device.
"""
