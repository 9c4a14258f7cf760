"""The shell scripts that remove what `edge-node` leaves behind when it stops.

The rules, the tunnel and the DNS servers outlive the daemon, so that a restart breaks nothing.
Both `edge-node uninstall` and the package run the scripts; its postrm has no Python left.
"""

import shlex

from edge.services.site_dns import PROCESS_NAME

STORE_RESERVE_FOLDER = "/var/lib/containers/storage/tutti-reserve"
"""The emergency reserve on Podman's disk, which edge-node.service creates."""

STOP_DNS_SCRIPT = f"""\
for file in $(grep -lszx {PROCESS_NAME} /proc/[0-9]*/cmdline); do
    process=${{file%/cmdline}}
    if grep -qsx dnsmasq "$process/comm" && [ "$process/ns/net" -ef /proc/self/ns/net ]; then
        kill "${{process#/proc/}}" 2>/dev/null || true
    fi
done
"""
"""Stops the DNS servers of this network namespace only, because a lab has its own."""

END_SHUTDOWN_UNIT_SCRIPT = """\
if [ -d /run/systemd/system ] && systemctl -q is-active edge-shutdown.service; then
    systemctl -q mask --runtime edge-shutdown.service || true
    systemctl -q stop edge-shutdown.service || true
    systemctl -q unmask --runtime edge-shutdown.service || true
fi
"""
"""The unit refuses a manual stop. While it is masked, it stops without stopping any container."""

REMOVE_NETWORK_SCRIPT = """\
if nft list table inet tutti >/dev/null 2>&1; then nft delete table inet tutti; fi
for link in $(ip route show 240.0.0.0/7 | grep -o 'wgt[^ ]*'); do ip link delete "$link"; done
"""
"""Finds the WireGuard interface by its route, because another program's may be named ``wgtest``."""


def render_encrypted_store_removal(state: str, store: str) -> str:
    """Return the script that removes an encrypted store, which is useless without its key slots.

    A purge keeps volumes. So if the store has any, or is locked, the script removes nothing. It
    then sets ``kept`` and prints the reason, and the caller must keep the ``state`` folder.
    """
    return f"""\
state={shlex.quote(state)} store={shlex.quote(store)} kept=
if [ -e "$state/encrypted" ]; then
    slots=$(find "$state" -maxdepth 2 -name unlock.json)
    kept=$(podman ps -aq 2>/dev/null && podman volume ls -q) || kept=$slots
    if [ "$kept" ]; then
        echo "kept $state: it has the key slots of $store, which is locked or has volumes or" \\
            "containers. Install Tutti again to use them, or delete both folders to lose them"
    elif lsattr -ld "$store" 2>/dev/null | grep -qw Encrypted; then
        find "$state" -maxdepth 2 -name unlock.json -exec shred -u {{}} +
        if [ -d /run/systemd/system ]; then systemctl -q stop podman.service || true; fi
        umount "$store/storage/overlay" 2>/dev/null || true
        rm -rf --one-file-system "$store"
    fi
fi
"""
