"""The OCI hook file that makes Podman create a container's veth pair.

Standard library only, because every `edge-node` command imports it.
"""

import json

from edge.install.release_paths import ACTIVE_NODE_LINKS

CONTAINER_IP_ANNOTATION = "tutti.address"
"""The OCI annotation that holds a container's IP address and triggers the network hook."""
HOOKS_DIR = "/usr/share/containers/oci/hooks.d"
"""The directory in which every Podman version looks for hooks."""
HOOK_FILE_NAME = "tutti.json"
HOOK_FILE = f"{HOOKS_DIR}/{HOOK_FILE_NAME}"
HOOK_SCRIPT_PATH = "node/containers/network/cable.sh"
"""Path of the hook script, relative to site-packages."""
FOLLOW_UPGRADES_SCRIPT = (
    f"for venv in {' '.join(ACTIVE_NODE_LINKS)}; do [ -e $venv ] && break; done; "
    f"script=$venv/lib/python3/site-packages/{HOOK_SCRIPT_PATH}; "
    '[ -e "$script" ] || script=$0; . "$script"'
)
"""Runs the script of the running release, or else ``$0``, which apt or pip has installed."""


def render_hook_json(
    site: str = __file__.rpartition("/edge/")[0], *, follows_upgrades: bool = False
) -> str:
    """Return the hook's JSON file; ``site`` is the site-packages directory."""
    options = ("-c", FOLLOW_UPGRADES_SCRIPT) if follows_upgrades else ()
    config = {
        "version": "1.0.0",
        # Run through sh, because some installers drop the executable bit.
        "hook": {"path": "/bin/sh", "args": ["sh", *options, f"{site}/{HOOK_SCRIPT_PATH}"]},
        "when": {"annotations": {f"^{CONTAINER_IP_ANNOTATION.replace('.', '[.]')}$": "."}},
        "stages": ["createRuntime"],
    }
    return json.dumps(config, indent=2) + "\n"
