"""The shell script that removes what `edge-node` leaves in the kernel when it stops.

The rules and the tunnel outlive the daemon, so that a restart breaks no connection. Both
`edge-node uninstall --purge` and the package's postrm run the script; postrm has no Python left.
"""

REMOVE_NETWORK_SCRIPT = """\
if nft list table inet tutti >/dev/null 2>&1; then nft delete table inet tutti; fi
for link in $(ip route show 240.0.0.0/7 | grep -o 'wgt[^ ]*'); do ip link delete "$link"; done
"""
"""Finds the WireGuard interface by its route, because another program's may be named ``wgtest``."""
