"""Where releases are installed beside a program's Debian package or pip installation.

Each release is a Python environment in its own folder. The link ``current`` names the committed
one, and ``base`` the environment of apt or pip. A trial exists only in /run, so a reboot ends it.
Commands and hooks of older releases follow these links, so the paths never change.
Standard library only, because every `edge-node` command imports this module.
"""

UNIT_MARKER = "# Written by the updater of {package}. Use a drop-in file for changes."
"""The first line of the units of a release, by which they are found again."""
TRIAL_UNIT_DIR = "/run/systemd/system"
COMMITTED_UNIT_DIR = "/usr/local/lib/systemd/system"
"""Both override the units of a Debian package, and the first overrides the second."""
NODE_RELEASES = "/opt/tutti-node"
NODE_TRIAL = "/run/tutti-upgrade/trial"
ACTIVE_NODE_LINKS = (f"{NODE_TRIAL}/release", f"{NODE_RELEASES}/current")
"""The first of these links that exists names the running release."""
HUB_RELEASES = "/opt/tutti-hub"
HUB_TRIAL = "/run/tutti-hub-upgrade/trial"
ACTIVE_HUB_LINKS = (f"{HUB_TRIAL}/release", f"{HUB_RELEASES}/current")

STOP_UPDATER_SCRIPT = """\
if [ -d /run/systemd/system ]; then
    systemctl -q stop edge-upgrade.path edge-upgrade.service || true
    systemctl -q stop edge-replication.socket edge-replication.service 2>/dev/null || true
    systemctl -q stop edge-reset.path 2>/dev/null || true
fi
"""
RESET_NODE_SCRIPT = f"""\
{STOP_UPDATER_SCRIPT}grep -rlsxF '{UNIT_MARKER.format(package="tutti-node")}' \\
    {TRIAL_UNIT_DIR} {COMMITTED_UNIT_DIR} | xargs -r rm -f
rm -rf {NODE_TRIAL} {NODE_RELEASES}/current {NODE_RELEASES}/base
"""
"""Gives the device back to apt or pip. The daemon may still run from its release's folder."""
RESET_HUB_SCRIPT = f"""\
if [ -d /run/systemd/system ]; then systemctl -q stop edge-hub-upgrade.service || true; fi
grep -rlsxF '{UNIT_MARKER.format(package="tutti-hub")}' \\
    {TRIAL_UNIT_DIR} {COMMITTED_UNIT_DIR} | xargs -r rm -f
rm -rf {HUB_TRIAL} {HUB_RELEASES}/pending {HUB_RELEASES}/current {HUB_RELEASES}/base
"""
