"""The Debian packages and the Podman setting that Tutti's programs need.

Each package name maps to programs or files that the package provides. If one of them exists, the
package counts as installed.
"""

from edge.install.steps import FileSpec

DEVICE_PACKAGES = {
    "netavark": ("netavark",),
    "aardvark-dns": ("aardvark-dns",),
    "podman": ("podman",),
    "catatonit": ("catatonit",),
    "iptables": ("iptables",),
    "nftables": ("nft",),
    "iproute2": ("ip",),
    "conntrack": ("conntrack",),
    "dnsmasq-base": ("dnsmasq",),
    "wireguard-tools": ("wg",),
    "ca-certificates": ("/etc/ssl/certs/ca-certificates.crt", "/etc/ssl/certs/ca-bundle.crt"),
}
"""The Debian packages that a device needs.

Netavark comes first, or apt picks another network backend for Podman. Podman only suggests
iptables, but without it no container with a network starts on Debian 12.
"""
HUB_PACKAGES = {"mosquitto": ("mosquitto",)}
PODMAN_CONFIG = FileSpec(
    path="/etc/containers/containers.conf.d/50-tutti.conf",
    text="# Of Tutti: what watched an exec leaves at once, not after five minutes.\n"
    "[engine]\nexit_command_delay = 1\n",
)
"""Podman settings in a drop-in file, so that existing settings stay untouched."""
ENCRYPTED_PACKAGES = {"e2fsprogs": ("tune2fs",)}
"""Only an encrypted device gets this package and the next two files."""
ENCRYPTED_PODMAN_CONFIG = FileSpec(
    path="/etc/containers/containers.conf.d/51-tutti-encrypted.conf",
    text="# Written by Tutti. Image pulls would pass through /var/tmp, which is not encrypted.\n"
    '[engine]\nimage_copy_tmp_dir = "storage"\n',
)
ENCRYPTED_PODMAN_DROP_IN = FileSpec(
    path="podman.service.d/edge-encrypted.conf",
    text="# Written by Tutti. Core dumps of containers would be stored without encryption.\n"
    "[Service]\nLimitCORE=0\n",
)
